package advice_test

// The steps for an invoice that sleeps for too long.

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
)

var sleeps = step{run: func(s *shop) {
	s.setFault(func(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "grace", 24*time.Hour) })
	s.settle()
	waits.run(s)
}}

// wakesEachSleeper runs the list of the reference, and sends each of its jobs the signal.
var wakesEachSleeper = step{run: func(s *shop) {
	recipe("reference/workflows.md", "--waits-for sleep").run(s)
	for line := range strings.Lines(s.printed) {
		var job struct {
			ID     int64
			Awaits string
		}
		s.must(json.Unmarshal([]byte(line), &job))
		s.shell(fmt.Sprintf("rebase signal %d '%s' null", job.ID, job.Awaits))
	}
}}
