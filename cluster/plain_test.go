package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// plain returns a cluster whose nodes are the rigs, with the names a, b, c. A key is the name of its node.
func plain(drained string, rigs ...*harness.Rig) *cluster.Cluster {
	var nodes []*cluster.Node
	for i, r := range rigs {
		name := string(rune('a' + i))
		nodes = append(nodes, &cluster.Node{Name: name, Pool: r.Pool, Queue: r.Q, Drained: name == drained})
	}
	return cluster.New(nodes, func(_ context.Context, key any) (string, error) { return fmt.Sprint(key), nil }).Hurry()
}

func untilHealth(r *harness.Rig, c *cluster.Cluster, parts ...string) {
	r.T.Helper()
	r.Until(func() bool {
		_, body := health(c, "/nodes")
		for _, part := range parts {
			if !strings.Contains(body, part) {
				return false
			}
		}
		return true
	}, "the health has %q", parts)
}

func TestEachJobRunsOnTheNodeOfItsKey(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	rigs := map[string]*harness.Rig{"a": harness.NewRig(t), "b": harness.NewRig(t)}
	c := plain("", rigs["a"], rigs["b"])
	ran := make(chan string, 2)
	start(t, c, func(n *cluster.Node, w *rebase.Worker) {
		w.Register("where", func(context.Context, *rebase.Job) error { ran <- n.Name; return nil }, nil)
	})
	for key, r := range rigs {
		node, err := c.Node(t.Context(), key)
		require.NoError(t, err)
		require.NoError(t, pgx.BeginFunc(t.Context(), node.Pool, func(tx pgx.Tx) error {
			_, err := node.Queue.EnqueueTx(t.Context(), tx, "where", nil, nil)
			return err
		}))
		require.Equal(t, key, harness.Await(t, ran))
		require.Equal(t, 1, r.Count(`true`))
	}
	_, err := c.Node(t.Context(), "z")
	require.ErrorIs(t, err, rebase.ErrNotFound)
	require.EqualError(t, err, `rebase: node "z": the cluster has no such node`)
}

func TestAServerThatIsDownStopsNoOtherAndIsNamed(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a := harness.NewRig(t)
	b, server := harness.Private(t)
	c := plain("", a, b)
	waiting := b.Enqueue("t", nil)
	require.NoError(t, server.Stop("immediate"))

	failed, ok := errors.AsType[*cluster.NodeError](c.Migrate(t.Context()))
	require.True(t, ok)
	require.Equal(t, "b", failed.Node)
	require.Equal(t, "a", harness.Ask[string](a, `select name from rebase_cluster.nodes`))
	start(t, c, nil)
	a.Ends(a.Enqueue("t", nil), rebase.StatusSucceeded)
	untilHealth(a, c, "a: ok\n", "b: rebase: ")
	for path, want := range map[string]bool{"/live": true, "/ready": true, "/nodes": false} {
		a.Until(func() bool { ok, _ := health(c, path); return ok == want }, "%s is %t", path, want)
	}
	down := untilStatus(a, c, "b", func(s cluster.Status) bool { return s.Err != nil })
	require.Contains(t, down.Problem(), "does not answer")
	a.Until(func() bool { return len(a.Log.Matching("WARN rebase: a node needs attention", "node=b")) > 0 }, "the log names the node")

	require.NoError(t, server.Restart("immediate"))
	b.Pool.Reset()
	b.Ends(waiting, rebase.StatusSucceeded)
	a.Until(func() bool { ok, _ := health(c, "/nodes"); return ok }, "all nodes are healthy")
}

func TestAClusterWithoutAReadyWorkerIsAliveAndNotReady(t *testing.T) {
	t.Parallel()
	a, proxy := harness.NewRig(t).Behind()
	harness.Kill(proxy)
	c := plain("", a)
	start(t, c, nil)
	untilHealth(a, c, "a: rebase: the worker is waiting for the database")
	for path, want := range map[string]bool{"/live": true, "/livez": true, "/queue/liveness": true, "/ready": false, "/healthz": false} {
		ok, _ := health(c, path)
		require.Equal(t, want, ok, path)
	}
}

func TestOneWorkerWhoseLoopStandsStillMakesLiveFail(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a := harness.NewRig(t)
	c := plain("", a, harness.NewRig(t))
	workers := make(chan *rebase.Worker, 2)
	start(t, c, func(_ *cluster.Node, w *rebase.Worker) { workers <- w })
	untilHealth(a, c, "a: ok\n", "b: ok\n")
	stuck := stepper.Of(<-workers)
	a.Until(func() bool { // the loop is still running, and its next turn undoes Age
		stuck.Age(time.Hour)
		ok, _ := health(c, "/live")
		return !ok
	}, "/live reports the loop")
}

func TestARunningClusterRefusesChangesAndNamesTheNodeThatHasLeftJobs(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	a := harness.NewRig(t)
	id := a.Enqueue("deaf", nil)
	c := plain("", a)
	begun, ended := make(chan struct{}), make(chan error, 1)
	worker := func(n *cluster.Node) *rebase.Worker {
		w := rebase.NewWorker(n.Queue, &rebase.WorkerOptions{ShutdownTimeout: 30 * time.Millisecond})
		w.Register("deaf", func(context.Context, *rebase.Job) error { close(begun); <-t.Context().Done(); return nil }, nil)
		return w
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	go func() { ended <- c.Run(ctx, worker) }()
	harness.Await(t, begun)
	require.PanicsWithValue(t, `rebase: schedule "late": Run has begun; declare before it`, func() {
		c.Schedule(rebase.Schedule{ID: "late", Every: time.Hour, Task: "t"})
	})
	over, cancel := context.WithCancel(ctx)
	cancel()
	require.ErrorContains(t, c.Run(over, worker), "already running")

	stop()
	failed, ok := errors.AsType[*cluster.NodeError](harness.Await(t, ended))
	require.True(t, ok)
	require.Equal(t, "a", failed.Node)
	left, ok := errors.AsType[*rebase.ShutdownError](failed)
	require.True(t, ok)
	require.Equal(t, []int64{id}, left.Running)
}

func TestAHomeNodeThatHangsStopsNoOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a, proxy := harness.NewRig(t).Behind()
	proxy.BlackHole(true)
	b := harness.NewRig(t)
	c := plain("", a, b)
	start(t, c, nil)
	t.Cleanup(func() { harness.Kill(proxy) })
	b.Ends(b.Enqueue("t", nil), rebase.StatusSucceeded)
	untilHealth(b, c, "a: rebase: ", "b: ok\n")
	all, err := c.Status(t.Context())
	require.ErrorContains(t, err, `node "a"`)
	require.Len(t, all, 2)
	require.Error(t, all[0].Err)
}

func TestANodeWithoutASchemaStopsNoOtherAndWorksAfterItsMigration(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRigOn(t, pgtest.Empty(t))
	c := plain("", a, b)
	start(t, c, nil)
	untilHealth(a, c, "a: ok\n", "b: rebase: schema: ")
	require.NoError(t, c.Migrate(t.Context()))
	b.Ends(b.Enqueue("t", nil), rebase.StatusSucceeded)
	untilHealth(a, c, "b: ok\n")
}

func TestAnAddedNodeLosesNoEventBeforeItsFirstWorker(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRigOn(t, pgtest.Empty(t))
	a.Exec(`insert into rebase.subscriptions (topic, task) values ('paid', 'mail'), ('paid', 'bill')`)
	errs := make([]error, 3)
	var processes sync.WaitGroup
	for i := range errs {
		processes.Go(func() { errs[i] = plain("", a, b).Migrate(t.Context()) })
	}
	processes.Wait()
	require.NoError(t, errors.Join(errs...))
	require.Equal(t, 2, harness.Ask[int](b, `select rebase.publish('paid', '{}')`))

	b.Exec(`delete from rebase.subscriptions`)
	require.NoError(t, plain("", a, b).Migrate(t.Context()))
	require.Zero(t, harness.Ask[int](b, `select count(*) from rebase.subscriptions`), "only a new node gets them")

	c := harness.NewRig(t)
	c.Exec(`insert into rebase.subscriptions (topic, task) values ('paid', 'own')`)
	require.NoError(t, plain("", a, b, c).Migrate(t.Context()))
	require.Equal(t, []string{"own"}, harness.List[string](c, `select task from rebase.subscriptions`))
}

func TestAScheduleOfTheClusterFiresOnOneNodeAndThatOfAWorkerOnEach(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRig(t)
	for range 2 { // processes
		c := plain("", a, b)
		c.Schedule(rebase.Schedule{ID: "once", Every: time.Second, Task: "t", Lane: "once"})
		require.Panics(t, func() { c.Schedule(rebase.Schedule{ID: "once", Every: time.Second, Task: "t"}) })
		require.Panics(t, func() { c.Schedule(rebase.Schedule{ID: "bad", Cron: "x", Task: "t"}) })
		start(t, c, func(_ *cluster.Node, w *rebase.Worker) {
			w.Schedule(rebase.Schedule{ID: "each", Every: time.Second, Task: "t", Lane: "each"})
		})
	}
	a.Until(func() bool {
		return a.Count(`lane = 'once'`) > 1 && a.Count(`lane = 'each'`) > 0 && b.Count(`lane = 'each'`) > 1
	}, "the schedules have fired")
	require.Zero(t, b.Count(`lane = 'once'`))
	require.Zero(t, harness.Ask[int](a, `select count(*) - count(distinct slot) from rebase.jobs where lane = 'once'`))
}

func TestANodeThatRefusesAScheduleLogsWhyAndStartsLater(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a := harness.NewRig(t)
	rival := a.Worker(nil)
	rival.Schedule(rebase.Schedule{ID: "cleanup", Cron: harness.DistantCron(), Task: "orders"})
	running := a.Start(rival)
	a.Until(func() bool {
		return harness.Ask[bool](a, `select exists (select from rebase.schedules, rebase.workers)`)
	}, "the rival has declared the schedule")
	c := plain("", a)
	c.Schedule(rebase.Schedule{ID: "cleanup", Cron: harness.DistantCron(), Task: "images"})
	start(t, c, func(*cluster.Node, *rebase.Worker) {})
	a.Until(func() bool { return len(a.Log.Matching(`a live worker declares this id`)) > 0 }, "the refusal is logged")
	require.NoError(t, running.Stop())
	a.Until(func() bool { return harness.Ask[string](a, `select task from rebase.schedules`) == "images" }, "the worker has started")
}

func TestRunOnStartFiresWhereItsScheduleDoesAndAGroupHasItsSlotsOnEachNode(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRig(t)
	release := make(chan struct{})
	defer close(release)
	c := plain("", a, b)
	c.Schedule(rebase.Schedule{ID: "once", Cron: "0 0 29 2 *", Task: "t", RunOnStart: true})
	start(t, c, func(_ *cluster.Node, w *rebase.Worker) {
		for _, task := range []rebase.Task[int]{"x", "y"} {
			task.Schedule(w, rebase.Schedule{ID: string(task), Cron: "0 0 29 2 *", RunOnStart: true}, 7)
			task.Handle(w, func(context.Context, *rebase.Job, int) error { <-release; return nil }, &rebase.TaskOptions{ConcurrencyGroup: "g", Concurrency: 1})
		}
	})
	for _, r := range []*harness.Rig{a, b} {
		r.Until(func() bool { return r.Count(`payload = '7' and status = 'running'`) == 1 }, "the group is full")
		waiting := harness.Ask[int64](r, `select id from rebase.jobs where payload = '7' and status = 'pending'`)
		require.Contains(t, r.Explain(waiting).String(), `the slots of its group "g" are busy, 1 of 1`)
	}
	require.Equal(t, []int{1, 0}, []int{a.Count(`task = 't'`), b.Count(`task = 't'`)})
}

func TestTheJobsOfADrainedNodeAreReportedAlsoAfterItsRemoval(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRig(t)
	c := plain("b", a, b)
	require.NoError(t, c.Migrate(t.Context()))
	b.Enqueue("t", &rebase.EnqueueOptions{Delay: time.Hour})
	b.Enqueue("dies", &rebase.EnqueueOptions{MaxAttempts: 1})
	b.Once("dies", nil, func(context.Context, *rebase.Job) error { return harness.ErrBoom })
	require.NoError(t, b.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: "0 0 29 2 *", Task: "t"}))
	due := b.Enqueue("t", nil)
	stop := start(t, c, nil)
	b.Ends(due, rebase.StatusSucceeded)
	require.Contains(t, untilStatus(a, c, "b", is(cluster.Drained, 3)).Problem(), "left: 3")
	untilHealth(a, c, "b: The node is drained. Jobs and schedules left: 3.")
	untilStored(a, "b", 3)
	untilStatus(a, plain("", a, b), "b", is(cluster.Drained, 3)) // as the command line sees it
	stop()

	later := plain("", a)
	start(t, later, nil)
	require.Contains(t, untilStatus(a, later, "b", is(cluster.Removed, 3)).Problem(), "was removed")
	untilHealth(a, later, "a: ok\n", "b: The node at ")
	a.Exec(`delete from rebase_cluster.nodes where name = 'b'`)
	a.Until(func() bool { ok, _ := health(later, "/nodes"); return ok }, "the node is forgotten")
}

func TestARemovedNodeIsReportedUnlessItWasSeenEmpty(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRig(t)
	require.NoError(t, plain("", a, b).Migrate(t.Context()))
	require.Contains(t, untilStatus(a, plain("", a), "b", is(cluster.Removed, -1)).Problem(), "without being drained")

	stop := start(t, plain("b", a, b), nil)
	untilStored(a, "b", 0)
	stop()
	untilStatus(a, plain("", a), "b", is("", 0))

	start(t, plain("", a, b), nil) // the node is in use again
	untilStatus(a, plain("", a), "b", is(cluster.Removed, -1))
}

func TestANodeThatReturnsUnderAnotherNameIsNotReported(t *testing.T) {
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRig(t)
	require.NoError(t, plain("", a, b).Migrate(t.Context()))
	renamed := cluster.New([]*cluster.Node{{Name: "a", Pool: a.Pool}, {Name: "new", Pool: b.Pool}}, nil)
	require.NoError(t, renamed.Migrate(t.Context()))
	require.Equal(t, []string{"a", "new"}, harness.Ask[[]string](a, `select array_agg(name order by name) from rebase_cluster.nodes`))
}

// With the variable, the worker of b would listen in the database of a.
func TestWorkersOfAClusterListenOnTheirOwnNode(t *testing.T) {
	pgtest.InCheck(t)
	a, b := harness.NewRig(t), harness.NewRig(t)
	t.Setenv("DATABASE_DIRECT_URL", pgtest.URL(t, a.Pool))
	start(t, plain("", a, b), nil)
	b.Until(func() bool {
		return harness.Ask[bool](b, `select exists (select from pg_locks where locktype = 'advisory' and classid = 7236
			and database = (select oid from pg_database where datname = current_database()))`)
	}, "the worker of b sleeps in its database")
	b.Ends(harness.Ask[int64](b, `select rebase.enqueue('t', '{}')`), rebase.StatusSucceeded)
}

func TestMisuseAtTheStartPanicsWithTheName(t *testing.T) {
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRig(t)
	for want, nodes := range map[string][]*cluster.Node{
		"no nodes":                                   nil,
		"node 0: it has no pool":                     {{Name: "a"}},
		`node 1: node 0 also has the name "a"`:       {{Name: "a", Pool: a.Pool}, {Name: "a", Pool: b.Pool}},
		`node 0: the queue of "a" uses another pool`: {{Name: "a", Pool: a.Pool, Queue: b.Q}},
	} {
		require.PanicsWithValue(t, "rebase: cluster.New: "+want, func() { cluster.New(nodes, nil) })
	}
	require.Panics(t, func() { cluster.New([]*cluster.Node{{Name: "../a", Pool: a.Pool}}, nil) })
	require.PanicsWithValue(t, `rebase: Cluster.Run: the function must return a worker on the Queue of node "a"`, func() {
		_ = plain("", a).Run(t.Context(), func(*cluster.Node) *rebase.Worker { return b.Worker(nil) })
	})
}

func TestADatabaseWithoutCitusIsRefused(t *testing.T) {
	t.Parallel()
	c := cluster.Citus(pgtest.Empty(t), "orders", nil)
	defer c.Close()
	_, err := c.Node(t.Context(), 1)
	for _, err := range []error{err, c.Migrate(t.Context())} {
		require.ErrorAs(t, err, new(*rebase.SchemaError))
		require.ErrorContains(t, err, "does not have the extension citus")
	}
}

func TestAProcessWithTheOldListDoesNotReportANodeThatIsBeingAdded(t *testing.T) {
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRig(t)
	old := plain("", a)
	require.NoError(t, old.Migrate(t.Context()))
	untilStatus(a, old, "a", is(cluster.Active, 0))
	require.NoError(t, plain("", a, b).Migrate(t.Context()))
	require.Zero(t, untilStatus(a, old, "b", func(cluster.Status) bool { return true }))
}

func TestAFailedConnectToAnotherNodeUsesNoAttempt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a := harness.NewRig(t)
	member, proxy := harness.NewRig(t).Behind()
	harness.Kill(proxy)
	stranger, proxy := harness.NewRig(t).Behind()
	harness.Kill(proxy)
	plain("", a, member)
	later := &rebase.WorkerOptions{Backoff: rebase.Exponential(time.Hour, 1, time.Hour)}
	for other, want := range map[*harness.Rig]rebase.Status{member: rebase.StatusPending, stranger: rebase.StatusFailed} {
		id := a.Enqueue(string(want), &rebase.EnqueueOptions{MaxAttempts: 1})
		a.Once(string(want), later, func(ctx context.Context, _ *rebase.Job) error { return other.Pool.Ping(ctx) })
		require.Equal(t, want, a.Job(id).Status)
	}
}

func TestMigrateRemovesTheFormerNameOfANodeAfterAFailure(t *testing.T) {
	t.Parallel()
	a, b := harness.NewRig(t), harness.NewRig(t)
	require.NoError(t, plain("", a, b).Migrate(t.Context()))
	a.Exec(`create function refuse() returns trigger language plpgsql as 'begin raise exception ''no''; end';
		create trigger refuse before delete on rebase_cluster.nodes for each row execute function refuse()`)
	renamed := cluster.New([]*cluster.Node{{Name: "a", Pool: a.Pool}, {Name: "new", Pool: b.Pool}}, nil)
	require.Error(t, renamed.Migrate(t.Context()))
	a.Exec(`drop trigger refuse on rebase_cluster.nodes`)
	require.NoError(t, renamed.Migrate(t.Context()))
	require.Equal(t, []string{"a", "new"}, harness.List[string](a, `select name from rebase_cluster.nodes order by name`))
}
