package bookmark_test

// A worker with a bookmark starts each job as promptly as a worker without one.

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/claimer/bookmark"
	"github.com/rebasejobs/rebase/rebasetest"
)

const signal rebase.Signal[int] = "go"

// These functions are setups.

func nothing(*scene) {}

func dueJob(s *scene) { s.id = s.Enqueue("a", overdue("x")) }

func futureJob(s *scene) {
	s.id = s.Enqueue("a", &options{Lane: "x", Delay: time.Hour, IdempotencyKey: "k"})
}

func blockedJob(s *scene) {
	s.id = s.Enqueue("a", &options{Lane: "blocked", RunAt: past(), IdempotencyKey: "k"})
}

func deadLetter(s *scene) {
	dueJob(s)
	s.Ended(s.id, rebase.StatusFailed)
}

func runningJob(s *scene) {
	dueJob(s)
	s.lastRunElsewhere()
}

// claimedJob makes a running job of the worker "w", which has no process.
func claimedJob(s *scene) {
	dueJob(s)
	s.Claimed(s.id)
}

func restartedJob(s *scene) {
	claimedJob(s)
	s.ok(s.Q.Restart(s.ctx, s.id, 0))
}

func isolate(s *scene) { s.Exec(`update rebase.jobs set crashes = 2 where id = $1`, s.id) }

func awaitingJob(s *scene) {
	dueJob(s)
	s.Once("a", nil, func(ctx context.Context, job *rebase.Job) error {
		_, _, err := signal.Await(ctx, job, time.Hour)
		return err
	})
}

func secondInSequence(s *scene) {
	s.id = s.Enqueue("b", &options{Sequence: "s"})
	s.Enqueue("a", &options{Lane: "x", Sequence: "s", RunAt: past()})
}

func dependentJob(s *scene) {
	s.id = s.Enqueue("b", nil)
	s.Enqueue("a", &options{Lane: "x", After: []int64{s.id}, RunAt: past()})
}

func schedule(s *scene) {
	s.ok(s.Q.SetSchedule(s.ctx, rebase.Schedule{ID: "s", Cron: harness.DistantCron(), Task: "a", Lane: "x"}))
}

func subscription[T any](topic rebase.Topic[T]) func(*scene) {
	return func(s *scene) {
		s.Exec(`insert into rebase.subscriptions (topic, task) values ($1, 'a')`, string(topic))
	}
}

// These functions make a job due, or move it.

func enqueue(opts options) func(*scene) {
	return func(s *scene) { s.Offer("a", &opts) }
}

func execute(sql string) func(*scene) { return func(s *scene) { s.Exec(sql) } }

func edit(e rebase.Edit) func(*scene) { return func(s *scene) { s.ok(s.Q.Edit(s.ctx, s.id, e)) } }

func returns(err error) func(*scene) { return func(s *scene) { s.outcome <- err } }

func runOtherTask(s *scene) { s.Once("b", nil, harness.Succeed) }

func commitLate(s *scene) {
	tx := s.Begin(pgx.TxOptions{})
	harness.One(s.T)(s.Q.EnqueueTx(s.ctx, tx, "a", nil, &options{Lane: "x"}))
	s.pollFor(3*bookmark.Lag, func() {})
	s.ok(tx.Commit(s.ctx))
}

// waitWithoutID delays an enqueue that has drawn its job's id, but has no transaction id. A chain of transactions that
// hold its key has the same effect.
func waitWithoutID(s *scene) {
	s.Exec(`create function public.wait() returns trigger language plpgsql as 'begin perform pg_advisory_xact_lock(1); return new; end';
		create trigger wait before insert on rebase.jobs for each row execute function public.wait()`)
	blocker := s.Begin(pgx.TxOptions{})
	_, err := blocker.Exec(s.ctx, `select pg_advisory_xact_lock(1)`)
	s.ok(err)
	done := make(chan error, 1)
	go func() {
		_, err := s.Q.Enqueue(s.ctx, "a", nil, &options{Lane: "x"})
		done <- err
	}()
	s.pollFor(4*bookmark.Lag, func() {})
	s.ok(blocker.Rollback(s.ctx))
	s.ok(harness.Await(s.T, done))
}

// letGoSlowly sends the fragment with which the recorder and the reaper move a restarted job to a second after now().
func letGoSlowly(s *scene) {
	tx := s.Begin(pgx.TxOptions{})
	s.awaitBookmarkAfter(s.now().Add(time.Second))
	_, err := tx.Exec(s.ctx, `with `+schema.LetGo(`(select ids[1] as id, token from rebase.claims) i`, `0`)+` select from locked`)
	s.ok(err)
	s.ok(tx.Commit(s.ctx))
}

// Each statement that can make a job due, or move it, needs a row.
func TestNoJobHidesBehindABookmark(t *testing.T) {
	pgtest.Alone(t) // an open transaction in any database holds all bookmarks back
	const late = "a late commit"
	const topic rebase.Topic[int] = "event"
	inLane := rebase.Filter{Task: "a", Lane: "x"}
	for _, row := range []struct {
		name       string
		setup, act func(*scene)
	}{
		{late, nothing, commitLate},
		{"an enqueue that waits without a transaction id", nothing, waitWithoutID},
		{"a slow end of a restarted attempt", restartedJob, letGoSlowly},
		{"a slow Retry", deadLetter, func(s *scene) { s.ok(s.slow("set status = 'pending'").Retry(s.ctx, s.id)) }},
		{"a slow Redrive", deadLetter, func(s *scene) { s.one(s.slow("set status = 'pending'").Redrive(s.ctx, inLane, 1)) }},
		{"a slow RunNow", futureJob, func(s *scene) { s.one(s.slow("set run_at = now()").RunNow(s.ctx, inLane)) }},
		{"a slow Reclaim of a restarted job", restartedJob, func(s *scene) { s.one(s.slow(".reclaim(").Reclaim(s.ctx, "w")) }},

		{"a failed attempt", runningJob, returns(harness.ErrBoom)},
		{"a snooze", runningJob, returns(rebase.Snooze(wakeGap))},
		{"a shutdown that gives the job back", func(s *scene) {
			dueJob(s)
			s.runElsewhere()
		}, func(s *scene) { s.ok(s.StopNow(s.other, s.otherRun)) }},
		{"a failed attempt of an isolated job", func(s *scene) {
			dueJob(s)
			isolate(s)
			s.lastRunElsewhere()
		}, returns(harness.ErrBoom)},
		{"an isolated job that becomes due", func(s *scene) {
			futureJob(s)
			isolate(s)
		}, func(s *scene) { s.one(s.Q.RunNow(s.ctx, inLane)) }},
		{"Restart", runningJob, func(s *scene) {
			s.ok(s.Q.Restart(s.ctx, s.id, 0))
			s.outcome <- nil
		}},
		{"the reaper", claimedJob, func(s *scene) {
			s.Expire()
			s.Reap()
		}},
		{"Reclaim", claimedJob, func(s *scene) { s.one(s.Q.Reclaim(s.ctx, "w")) }},
		{"Reclaim of a restarted job", restartedJob, func(s *scene) { s.one(s.Q.Reclaim(s.ctx, "w")) }},

		{"an enqueue", nothing, enqueue(options{Lane: "x"})},
		{"an enqueue for the past", nothing, dueJob},
		{"an enqueue with a delay", nothing, enqueue(options{Lane: "x", Delay: wakeGap})},
		{"an enqueue into an empty sequence", nothing, enqueue(options{Lane: "x", RunAt: past(), Sequence: "s"})},
		{"an enqueue alongside a lane at its limit", func(s *scene) {
			s.ok(s.Q.SetLimits(s.ctx, rebase.Limits{Task: "a", Lane: "blocked", Slots: 1}))
			s.ok(s.Q.ResumeLane(s.ctx, "a", "blocked"))
			s.lastRunElsewhere()
		}, dueJob},
		{"EnqueueMany", nothing, func(s *scene) { s.EnqueueMany("a", 3, overdue("x")) }},
		{"an enqueue in SQL", nothing, execute(`select rebase.enqueue('a', lane => 'x', run_at => '2020-01-01Z')`)},
		{"a bulk enqueue in SQL", nothing, execute(`select rebase.enqueue_many('[{"task": "a", "lane": "x", "run_at": "2020-01-01T00:00:00Z"}]')`)},
		{"an event in SQL", subscription(topic), execute(`select rebase.publish('event', lane => 'x', run_at => '2020-01-01Z')`)},
		{"PublishTx", subscription(topic), func(s *scene) {
			tx := s.Begin(pgx.TxOptions{})
			s.one(topic.PublishTx(s.ctx, s.Q, tx, 1, overdue("x")))
			s.ok(tx.Commit(s.ctx))
		}},
		{"the event of a dead letter", subscription(rebase.Task[int]("b").Failed()), func(s *scene) {
			s.Enqueue("b", overdue("x"))
			s.Once("b", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(nil) })
		}},
		{"the event of a cancellation", subscription(rebase.Task[int]("b").Cancelled()), func(s *scene) {
			s.ok(s.Q.Cancel(s.ctx, s.Enqueue("b", overdue("x")), ""))
		}},
		{"FireSchedule", schedule, func(s *scene) { s.ok(s.Q.FireSchedule(s.ctx, "s")) }},
		{"the catch-up of a schedule", schedule, func(s *scene) {
			s.Exec(`update rebase.schedules set next_slot = next_slot - interval '1 year', next_run_at = next_run_at - interval '1 year'`)
			s.Fired()
		}},

		{"a signal", awaitingJob, func(s *scene) { s.ok(signal.Send(s.ctx, s.Q, s.id, 1)) }},
		{"a signal that starts a job", nothing, func(s *scene) {
			tx := s.Begin(pgx.TxOptions{})
			item := rebase.Item{Task: "a", Options: &options{Lane: "x", RunAt: past(), IdempotencyKey: "k"}}
			harness.One(s.T)(signal.SendOrStartTx(s.ctx, s.Q, tx, item, 1))
			s.ok(tx.Commit(s.ctx))
		}},
		{"the turn in a sequence", secondInSequence, runOtherTask},
		{"a cancellation in a sequence", secondInSequence, func(s *scene) { s.ok(s.Q.Cancel(s.ctx, s.id, "")) }},
		{"a dependent", dependentJob, runOtherTask},
		{"MarkSucceeded", dependentJob, func(s *scene) { s.ok(s.Q.MarkSucceeded(s.ctx, s.id, "")) }},
		{"a parent", enqueue(options{Lane: "x", Children: []rebase.Item{{Task: "b"}}}), runOtherTask},

		{"Retry", deadLetter, func(s *scene) { s.ok(s.Q.Retry(s.ctx, s.id)) }},
		{"Redrive", deadLetter, func(s *scene) { s.one(s.Q.Redrive(s.ctx, inLane, 1)) }},
		{"RunNow", futureJob, func(s *scene) { s.one(s.Q.RunNow(s.ctx, inLane)) }},
		{"an edit of the time", futureJob, edit(rebase.Edit{RunAt: past()})},
		{"an edit of the lane", blockedJob, edit(rebase.Edit{Lane: new("x")})},
		{"an edit that forgets a wait", awaitingJob, edit(rebase.Edit{ForgetSteps: []string{string(signal)}})},
		{"a replacement for the past", futureJob, enqueue(options{Lane: "x", RunAt: past(), IdempotencyKey: "k", Replace: true})},
		{"a replacement in another lane", blockedJob, enqueue(options{Lane: "x", IdempotencyKey: "k", Replace: true})},
		{"a replacement that becomes a job with an old id", func(s *scene) {
			s.Enqueue("a", &options{Lane: "y", IdempotencyKey: "k"})
			s.lastRunElsewhere()
			s.Offer("a", &options{Lane: "x", RunAt: past(), IdempotencyKey: "k", Replace: true})
		}, returns(nil)},
		{"Advance", futureJob, func(s *scene) { rebasetest.Advance(s.T, s.Pool, 2*time.Hour) }},

		{"a lane that is resumed", func(s *scene) {
			s.pause("x")
			dueJob(s)
		}, func(s *scene) { s.ok(s.Q.ResumeLane(s.ctx, "a", "x")) }},
		{"a task that is resumed", futureJob, func(s *scene) {
			s.ok(s.Q.PauseTask(s.ctx, "a"))
			s.ok(s.Q.Edit(s.ctx, s.id, rebase.Edit{RunAt: past()}))
			s.pollFor(2*wakeGap, func() { require.Empty(s.T, s.worker.Began) })
			s.ok(s.Q.ResumeTask(s.ctx, "a"))
		}},
		{"the end of a hold", func(s *scene) {
			dueJob(s)
			s.Once("a", nil, func(context.Context, *rebase.Job) error { return rebase.RateLimited(time.Hour, nil) })
			dueJob(s)
		}, func(s *scene) {
			s.Exec(`update rebase.limits set held_until = now() + interval '300 ms' where lane = 'x'`)
			s.wake()
		}},
	} {
		t.Run(row.name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "an enqueue for the past", "the reaper", "a signal", "an edit of the lane", "a replacement for the past")
			if row.name != late {
				t.Parallel()
			}
			s := newScene(t)
			row.setup(s)
			s.start(harness.NewRigOn(t, s.Pool))
			s.awaitBookmark()
			require.Empty(t, s.worker.Began)
			row.act(s)
			s.starts("x")
		})
	}
}

// A survey is expensive, so only a job that can be behind a bookmark causes one.
func TestOnlyTheMoveOfAnOverdueJobIsAnnounced(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	replace := func(opts options) func(*scene) {
		opts.IdempotencyKey, opts.Replace = "k", true
		return func(s *scene) {
			s.Offer("a", &opts)
			s.Once("a", nil, harness.Succeed)
			require.Zero(s.T, harness.Ask[int](s.Rig, `select count(*) from rebase.replacements`))
		}
	}
	s := newScene(t)
	listener := s.Listen()
	for _, row := range []struct {
		name       string
		setup, act func(*scene)
		announced  bool
	}{
		{"an edit of the lane", blockedJob, edit(rebase.Edit{Lane: new("x")}), true},
		{"an edit of the payload", blockedJob, edit(rebase.Edit{Payload: 1}), false},
		{"an edit that removes the lane", blockedJob, edit(rebase.Edit{Lane: new("")}), false},
		{"an edit of a future job", futureJob, edit(rebase.Edit{Lane: new("y")}), false},
		{"an edit of a dead letter", deadLetter, edit(rebase.Edit{Lane: new("y")}), false},
		{"an edit with Never", blockedJob, func(s *scene) { s.ok(s.Elsewhere(rebase.Never).Edit(s.ctx, s.id, rebase.Edit{Lane: new("x")})) }, false},
		{"a replacement in another lane", blockedJob, replace(options{Lane: "x"}), true},
		{"a replacement that moves nothing", blockedJob, replace(options{Lane: "blocked"}), false},
	} {
		s.Exec(`delete from rebase.jobs`)
		row.setup(s)
		row.act(s)
		require.Equal(t, row.announced, slices.Contains(s.Heard(listener), "o:a"), row.name)
	}
}

func TestNoJobHidesAfterAFailover(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, loses := range map[string]bool{"with all commits": false, "that loses commits": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, primary := harness.Private(t)
			s := sceneOn(r)
			s.Enqueue("a", overdue("blocked"))
			standby := pgtest.Server(t, pgserver.Config{StandbyOf: primary.Port(), Settings: map[string]string{"shared_buffers": "32MB"}})
			pool, err := otherschema.NewPool(s.ctx, standby.URL("postgres"))
			s.ok(err)
			t.Cleanup(pool.Close)
			next := harness.NewRigOn(t, pool)
			if loses {
				next.Exec(`select pg_promote()`)
				s.fill(100, `'blocked'`, "-1 hour") // the next server draws these ids again
			}
			proxied, proxy := r.Behind()
			s.start(proxied)
			s.awaitBookmark()

			s.ok(primary.Stop("fast"))
			if !loses {
				next.Exec(`select pg_promote()`)
			}
			s.Rig = next
			dueJob(s)
			s.fill(100, `'blocked'`, "-1 hour") // the last id does not reveal the loss
			s.ok(proxy.Redirect(fmt.Sprintf("127.0.0.1:%d", standby.Port())))
			s.starts("x")
		})
	}
}

func TestTheWorkerRoleOfTheManualGetsABookmark(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	blockedJob(s)
	s.start(harness.NewRigOn(t, harness.PoolAs(t, s.Pool, "worker")))
	s.awaitBookmark()
	s.Offer("a", &options{Lane: "x", IdempotencyKey: "k", Replace: true})
	s.starts("x")
}

// revoke removes the privileges of r's role.
func (s *scene) revoke(object string, r *harness.Rig) {
	s.Exec(`revoke all on ` + object + ` from ` + harness.Ask[string](r, `select quote_ident(current_user)`))
}

// Without this privilege, a worker does not start.
func TestAWorkerDropsItsBookmarkWhenItLosesThePrivilegeForTheSequence(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	r := harness.NewRigOn(t, harness.PoolAs(t, s.Pool, "worker"))
	s.start(r)
	s.awaitBookmark()
	s.revoke("sequence rebase.jobs_id_seq", r)
	dueJob(s)
	s.starts("x")
	require.Zero(t, s.worker.BookmarkedAt("a"))
	require.Empty(t, r.Log.Matching("WARN"))
	require.Empty(t, r.Log.Matching("ERROR"))
	_, err := r.Worker(nil).RunOnce(s.ctx)
	r.RequireSchemaError(err)
}

func TestAWorkerContinuesWhenItLosesThePrivilegeForLocks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.start(harness.NewRigOn(t, harness.PoolAs(t, s.Pool, "worker")))
	s.awaitBookmark()
	s.Exec(`revoke select on pg_locks from public`)
	s.pollUntil("the bookmark is dropped", func() bool { return s.worker.BookmarkedAt("a").IsZero() })
	s.pollFor(2*bookmark.Lag, func() {})
	dueJob(s)
	s.starts("x")
}

func TestAWorkerPollsWithoutABookmarkIfItCannotTrustOne(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, rig := range map[string]func(*scene) *harness.Rig{
		"no privilege for pg_locks": func(s *scene) *harness.Rig {
			s.Exec(`revoke select on pg_locks from public`)
			return harness.NewRigOn(s.T, harness.PoolAs(s.T, s.Pool, "worker"))
		},
		"a sequence with a cache": func(s *scene) *harness.Rig {
			s.Exec(`alter sequence rebase.jobs_id_seq cache 20`)
			return harness.NewRigOn(s.T, s.Pool)
		},
		"a queue that never notifies": func(s *scene) *harness.Rig {
			return harness.NewRigWith(s.T, s.Pool, &rebase.Options{Notify: rebase.Never})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			r := rig(s)
			blockedJob(s)
			s.start(r)
			s.Until(s.worker.Locked, "the worker is asleep")
			s.pollFor(5*bookmark.Lag/2, func() { require.Zero(t, s.worker.BookmarkedAt("a")) })
			s.Exec(`update rebase.jobs set lane = 'x' where id = $1`, s.id) // a bookmark would hide this job
			s.wake()
			s.starts("x")
			require.Empty(t, r.Log.Matching("WARN"))
			require.Empty(t, r.Log.Matching("ERROR"))
		})
	}
}

func TestABookmarkKeepsOddLanesInEachExecMode(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	lanes := []string{"NULL", `{a,"b"}`, `it's \ $1`, " é 日本 "}
	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			blockedJob(s)
			ids := map[string]int64{}
			for _, lane := range lanes {
				ids[lane] = s.Enqueue("a", overdue(lane))
				s.Claimed(ids[lane])
			}
			s.start(s.Another(func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode }))
			s.awaitBookmark()
			for lane, id := range ids {
				s.Lose(id)
				s.wake()
				s.starts(lane)
			}
			require.NotZero(t, s.worker.BookmarkedAt("a"))
			s.Offer("a", &options{Lane: `("x",\)`, IdempotencyKey: "k", Replace: true})
			s.starts(`("x",\)`)
		})
	}
}
