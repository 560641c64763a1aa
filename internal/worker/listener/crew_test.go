package listener_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// bothServe enqueues jobs until each of the workers has run one. From then on, they take turns.
func bothServe(r *harness.Rig, q *rebase.Queue, a, b *harness.Sleeper) {
	r.T.Helper()
	var ranA, ranB bool
	for range 200 {
		id := harness.One(r.T.(*testing.T))(q.Enqueue(r.T.Context(), "a", nil, nil))
		select {
		case <-a.Began:
			ranA = true
		case <-b.Began:
			ranB = true
		case <-r.T.Context().Done():
		}
		r.Ends(id, rebase.StatusSucceeded)
		if ranA && ranB {
			return
		}
	}
	require.Fail(r.T, "one worker runs all jobs")
}

func TestAJobStartsWhileTheWorkerWhoseTurnItIsHangs(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	hangs, runs := far.Sleeper(nil, "a"), r.Sleeper(nil, "a")
	q := r.Elsewhere(rebase.Gated)
	bothServe(r, q, hangs, runs)
	proxy.Stall(true)
	defer proxy.Stall(false)
	for range 4 {
		runs.Starts(harness.One(t)(q.Enqueue(t.Context(), "a", nil, nil)))
	}
}

func TestAWorkerAtItsLimitLeavesTheJobsToOthers(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	release, entered := make(chan struct{}), make(chan int64, 10)
	w := r.Worker(nil)
	w.Register("a", func(_ context.Context, job *rebase.Job) error {
		entered <- job.ID
		<-release
		return nil
	}, &rebase.TaskOptions{Concurrency: 1})
	w.Register("b", harness.Succeed, nil)
	r.Start(w)
	defer close(release)
	q := r.Elsewhere(rebase.Gated)
	first := harness.One(t)(q.Enqueue(t.Context(), "a", nil, nil))
	require.Equal(t, first, harness.Await(t, entered))
	other := (&harness.Rig{T: t, Pool: r.Pool, Q: q, Log: r.Log}).Sleeper(nil, "a")
	for range 6 {
		other.Starts(harness.One(t)(q.Enqueue(t.Context(), "a", nil, nil)))
	}
}

// The connection for notifications can break without notice, for example when a firewall forgets it.
func TestAJobOfTheSameProcessStartsAlthoughNoNotificationArrives(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	s := r.Sleeper(&rebase.WorkerOptions{ListenURL: far.Pool.Config().ConnString()}, "a")
	proxy.Stall(true)
	defer proxy.Stall(false)
	s.Starts(r.Enqueue("a", nil))
}

// lastCrew returns a function that waits for a list of n members.
func lastCrew(t *testing.T, r *harness.Rig) func(n int) {
	conn := r.Listen()
	return func(n int) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
		defer cancel()
		for {
			got, err := conn.WaitForNotification(ctx)
			require.NoError(t, err, "no list of %d members", n)
			if strings.HasPrefix(got.Payload, "m:") && len(strings.Fields(got.Payload)) == n {
				return
			}
		}
	}
}

func TestACrewLearnsOfWorkersThatJoinStopOrDie(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	becomes := lastCrew(t, r)
	far, proxy := r.Behind()
	r.Sleeper(nil, "a", "of another crew")
	first := r.Sleeper(nil, "a", "b")
	r.Sleeper(nil, "b", "a")
	r.Sleeper(nil, "a", "b")
	far.Sleeper(nil, "a", "b")
	becomes(4)
	require.NoError(t, first.Stop())
	becomes(3)
	harness.Kill(proxy)
	r.Until(func() bool {
		return harness.Ask[int](r, `select count(*) from pg_locks l join pg_database d on d.oid = l.database where datname = current_database() and classid = 7240`) == 3
	}, "the server has ended the session")
	r.Enqueue("b", &rebase.EnqueueOptions{RunAt: time.Now().Add(time.Hour)})
	r.Exec(`update rebase.jobs set run_at = now() - interval '1 s', created_at = now() - interval '1 s' returning rebase.wake(task, 1)`)
	becomes(2)
}

// Any client of the database can send notifications.
func TestAWorkerCorrectsAListThatOmitsIt(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Sleeper(nil, "a")
	r.Sleeper(nil, "a")
	becomes := lastCrew(t, r)
	r.Exec(`select pg_notify('rebase_jobs', 'm:' || objid || ':x y z') from pg_locks where classid = 7240`)
	becomes(3)
	becomes(2)
}

func TestLateJobsCauseFewerReadsOfTheCrewIfTheLocksAreExpensiveToRead(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r, _ := harness.Private(t)
	r.OnLockRead(`perform pg_sleep(0.12)`)
	l := bridge.CurrentRun(r.Sleeper(nil, "a").Worker).Listener
	require.Equal(t, 5*time.Second, l.CrewGap(), "one read proves nothing")
	r.Exec(`select pg_notify('rebase_jobs', 'm:' || objid || ':x') from pg_locks where classid = 7240`)
	r.Until(func() bool { return l.CrewGap() == time.Minute }, "the worker has read its crew again")
}
