package recorder_test

// The log lines of stopped runs, without a database.

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/dispatch"
	"github.com/rebasejobs/rebase/internal/worker/recorder"
)

// lineOfStop returns what the recorder logs about a stopped run.
func lineOfStop(r *recorder.Recorder, task string, v *dispatch.Versions, now time.Time) string {
	var line strings.Builder
	r.Log = slog.New(slog.NewTextHandler(&line, nil))
	r.ReportStop(&dispatch.Attempt{ID: 7, Task: task, Outcome: dispatch.Outcome{Delay: time.Second, Err: "mismatch", Versions: v}}, now)
	return line.String()
}

func TestEachTaskGetsOneLineInAMinuteAboutAVersionThatIsTooLow(t *testing.T) {
	t.Parallel()
	r, start := &recorder.Recorder{Worker: "w"}, time.Now()
	for i, c := range []struct {
		task    string
		after   time.Duration
		omitted string // "" if there is no line
	}{
		{"order", 0, "0"},
		{"order", time.Second, ""},
		{"refund", time.Second, "0"},
		{"order", time.Minute - 1, ""},
		{"order", time.Minute, "2"},
		{"order", time.Minute + time.Second, ""},
		{"order", 2 * time.Minute, "1"},
	} {
		line := lineOfStop(r, c.task, &dispatch.Versions{OfJob: 1, OfWorker: 2, Needed: 3}, start.Add(c.after))
		if c.omitted == "" {
			require.Empty(t, line, i)
			continue
		}
		require.Contains(t, line, `needs a higher Version" job_id=7 task=`+c.task+
			" worker=w job_version=1 needed_version=3 worker_version=2 omitted="+c.omitted+"\n", i)
	}
}

func TestEachStopOnThePathGetsALineWithItsError(t *testing.T) {
	t.Parallel()
	r, now := new(recorder.Recorder), time.Now()
	for _, v := range []*dispatch.Versions{nil, {OfJob: 1, OfWorker: 2, Needed: 2}, {OfJob: 1, OfWorker: 3, Needed: 2}} {
		require.Regexp(t, `does not fit its stored steps.* error=mismatch\n`, lineOfStop(r, "order", v, now))
	}
}
