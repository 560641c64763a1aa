package recorder_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// One bad row never blocks the rest, whatever SQLSTATE it is refused by: a trigger that queries
// another server, as by dblink or postgres_fdw, raises those of an outage.

// refuseAs is refuse with a SQLSTATE.
func refuseAs(r *harness.Rig, code, where string) {
	r.T.Helper()
	r.Exec(fmt.Sprintf(`create function refuse() returns trigger language plpgsql as $$ begin raise exception 'refused by a trigger' using errcode = '%s'; end $$`, code))
	r.Exec(`create trigger refuse before update on rebase.jobs for each row when (new.` + where + `) execute function refuse()`)
}

// The other results are recorded immediately. The refused result is reported, postponed, and
// recorded when the table accepts it; its job ran once.
func TestAResultRefusedAsIfInAnOutageBlocksNoOther(t *testing.T) {
	t.Parallel()
	for _, code := range []string{"08001", "53300", "0A000", "25006", "57P01"} {
		t.Run(code, func(t *testing.T) {
			pgtest.InCheckExcept(t, "08001")
			t.Parallel()
			r := harness.NewRig(t)
			ids := r.EnqueueMany("x", 20, nil)
			refuseAs(r, code, "id = 7 and new.status = 'succeeded'")
			r.Handle("x", nil, harness.Succeed)
			r.Until(func() bool { return r.Count("status = 'succeeded'") == 19 }, "the rest are recorded")
			r.Until(func() bool { return len(r.Log.Matching("ERROR", "recording a result failed", "job_id=7 ", code)) >= 2 }, "it is reported again")
			require.Subset(t, r.Log.Matching("job_id=7 "), r.Log.Matching("ERROR rebase:"), "of no other")
			require.Empty(t, r.Log.Matching("can't be reached"))
			r.Ends(r.Enqueue("x", nil), rebase.StatusSucceeded)
			r.Exec(`drop trigger refuse on rebase.jobs`)
			j := r.Ends(ids[6], rebase.StatusSucceeded)
			require.Equal(t, []int{1, 1}, []int{j.Runs, j.Attempts})
		})
	}
}

// RunOnce reports it like any other refusal.
func TestRunOnceTellsOfAResultRefusedAsIfInAnOutage(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	refuseAs(r, "08001", "id = 7 and new.status = 'succeeded'")
	r.EnqueueMany("x", 20, nil)
	w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: 2 * time.Second})
	w.Register("x", harness.Succeed, nil)
	_, err := w.RunOnce(t.Context())
	require.ErrorContains(t, err, "job 7: its result can't be recorded")
	require.Equal(t, 1, r.Count("status = 'running'"), "of those that ran no other's is missing")
}

// A server that lets transactions begin and takes no writes refuses every result. They are recorded
// when it takes them again.
func TestAReadOnlyServerLosesNoResult(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	const n = 5
	r.EnqueueMany("x", n, nil)
	began, end := make(chan struct{}, n), make(chan struct{})
	far.Handle("x", &rebase.WorkerOptions{Concurrency: n}, func(context.Context, *rebase.Job) error {
		began <- struct{}{}
		<-end
		return nil
	})
	for range n {
		harness.Await(t, began)
	}
	r.Exec(`create function refuse() returns trigger language plpgsql as
		$$ begin raise exception 'cannot execute UPDATE in a read-only transaction' using errcode = '25006'; end $$`)
	for _, table := range []string{"jobs", "claims", "workers"} {
		r.Exec(`create trigger refuse before update or delete or insert on rebase.` + table + ` for each statement execute function refuse()`)
	}
	before := proxy.Accepted()
	close(end)
	r.Until(func() bool { return len(far.Log.Matching("ERROR rebase:")) > 0 && proxy.Accepted() >= before+5 }, "it tries again and again")
	r.Exec(`drop function refuse cascade`) // removes all triggers at the same time; otherwise the server would accept some writes
	r.Until(func() bool { return r.Count("status = 'succeeded' and runs = 1 and attempts = 1") == n }, "they are recorded")
}
