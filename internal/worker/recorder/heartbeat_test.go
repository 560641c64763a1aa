package recorder_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// The first heartbeat inserts the row, and the later ones update it.
func TestEachHeartbeatStoresTheFactsOfItsWorker(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{Timeout: time.Hour})
	w.Register("mail", harness.Succeed, nil)
	w.Schedule(rebase.Schedule{ID: "nightly", Task: "mail", Cron: "@daily"})
	s := stepper.NewStepper(t.Context(), w)
	defer s.Close()
	for _, c := range []struct{ slowedBy, want string }{{"build", "build"}, {"", "none"}, {"export", "export"}} {
		s.Recorder.SlowedBy = func(time.Time) string { return c.slowedBy }
		heartbeat := s.Recorder.Heartbeat()
		r.Exec(heartbeat.SQL, heartbeat.Args...)
		require.Equal(t, "01:00:00 {nightly} "+c.want,
			harness.Ask[string](r, `select concat_ws(' ', timeout, schedules, coalesce(slowed_by, 'none')) from rebase.workers`))
	}
}
