package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// riverArgs are the arguments of all kinds. Aim selects what River's worker does with the job.
type riverArgs struct {
	ID   int    `json:"id"`
	Aim  string `json:"aim,omitempty"`
	Text string `json:"text,omitempty"`
	kind string
}

func (a riverArgs) Kind() string { return a.kind }

type aimingWorker struct {
	river.WorkerDefaults[riverArgs]
}

func (*aimingWorker) NextRetry(*river.Job[riverArgs]) time.Time {
	return time.Now().Add(48 * time.Hour)
}

func (*aimingWorker) Work(ctx context.Context, job *river.Job[riverArgs]) error {
	failure := errors.New("failure")
	switch job.Args.Aim {
	case "completed":
		return nil
	case "cancelled":
		return river.JobCancel(failure)
	case "scheduled":
		return river.JobSnooze(48 * time.Hour)
	case "running":
		<-ctx.Done()
	case "one step":
		river.ResumableStep(ctx, "first", nil, func(context.Context) error { return nil })
		river.ResumableStep(ctx, "second", nil, func(context.Context) error { return failure })
		return nil
	}
	return failure
}

type riverMove struct {
	*move
	client *river.Client[pgx.Tx]
}

// newRiverMove starts a client with four slots in each of the queues default and held.
func newRiverMove(t *testing.T) riverMove {
	pool := pgtest.New(t)
	driver := riverpgxv5.New(pool)
	silent := slog.New(slog.DiscardHandler)
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: silent})
	require.NoError(t, err)
	_, err = migrator.Migrate(t.Context(), rivermigrate.DirectionUp, nil)
	require.NoError(t, err)
	workers := river.NewWorkers()
	for _, kind := range []string{"mail", "sync-order", "digest", "unported"} {
		river.AddWorkerArgs(workers, riverArgs{kind: kind}, &aimingWorker{})
	}
	client, err := river.NewClient(driver, &river.Config{
		FetchCooldown:     time.Millisecond,
		FetchPollInterval: 20 * time.Millisecond,
		JobTimeout:        -1,
		Logger:            silent,
		Queues:            map[string]river.QueueConfig{"default": {MaxWorkers: 4}, "held": {MaxWorkers: 4}},
		Workers:           workers,
	})
	require.NoError(t, err)
	require.NoError(t, client.Start(t.Context()))
	t.Cleanup(func() { <-client.Stopped() })
	return riverMove{newMove(t, pool, "from-river.sql", `select id::text, md5(j::text) from river_job j`), client}
}

func (m riverMove) insert(args riverArgs, opts river.InsertOpts) int64 {
	result, err := m.client.Insert(m.Context(), args, &opts)
	require.NoError(m, err)
	require.False(m, result.UniqueSkippedAsDuplicate)
	return result.Job.ID
}

func (m riverMove) awaitRun(id int64, state string) {
	m.await(`select state::text = $2 and attempted_at is not null from river_job where id = $1`, id, state)
}

func (m riverMove) mustStay(id int64, outcome string) { m.listed[fmt.Sprint(id)] = outcome }

func (m riverMove) mustMove(id int64, key string) {
	job, err := m.client.JobGet(m.Context(), id)
	require.NoError(m, err)
	delete(m.listed, fmt.Sprint(id))
	var lastError string
	for _, e := range job.Errors {
		lastError = e.Error
	}
	m.moved[fmt.Sprint(id)] = movedJob{
		Task: job.Kind, Payload: string(job.EncodedArgs), Key: key,
		Attempts: job.Attempt, MaxAttempts: job.MaxAttempts, LastError: lastError, RunAt: job.ScheduledAt.UnixMicro(),
	}
}

func TestAJobMovedFromTheQueueOfACustomerGetsItsLane(t *testing.T) {
	t.Parallel()
	m := newRiverMove(t)
	id := m.insert(riverArgs{kind: "mail"}, river.InsertOpts{Queue: "customer-ada"})
	m.mustMove(id, "")
	job := m.moved[fmt.Sprint(id)]
	job.Lane = "ada"
	m.moved[fmt.Sprint(id)] = job
	m.check()
}

// runRebase runs the jobs of the task until all have ended.
func (m riverMove) runRebase(task string, h func(riverArgs) error) {
	w := rebase.NewWorker(rebase.New(m.pool, &rebase.Options{Logger: slog.New(slog.DiscardHandler)}),
		&rebase.WorkerOptions{MaxAttempts: 25, Backoff: func(int) time.Duration { return 0 }})
	rebase.Handle(w, task, func(_ context.Context, _ *rebase.Job, args riverArgs) error { return h(args) }, nil)
	ctx, stop := context.WithCancel(m.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	m.await(`select bool_and(finished_at is not null) from rebase.jobs where task = $1`, task)
	stop()
	require.NoError(m, <-ended)
}

// A riverCase is a job in a known situation. Its key is empty unless it is unique.
type riverCase struct {
	id                      int64
	state, kind, queue, key string
}

// casesIn returns eight jobs that River has brought into the state. Their arguments have the numbers from first on.
func (m riverMove) casesIn(state string, first int) (cases []riverCase) {
	for _, kind := range []string{"sync-order", "unported"} {
		for _, queue := range []string{"default", "held"} {
			for _, unique := range []bool{false, true} {
				args := riverArgs{kind: kind, ID: first + len(cases), Aim: state}
				opts := river.InsertOpts{Queue: queue, Pending: state == "pending", UniqueOpts: river.UniqueOpts{ByArgs: unique}}
				if state == "discarded" {
					opts.MaxAttempts = 1
				}
				c := riverCase{id: m.insert(args, opts), state: state, kind: kind, queue: queue}
				if unique {
					c.key = fmt.Sprint("order-", args.ID)
				}
				cases = append(cases, c)
			}
		}
	}
	if state != "pending" && state != "available" {
		for _, c := range cases {
			m.awaitRun(c.id, state)
		}
	}
	return cases
}

func TestJobsMovedFromRiverArriveOrAreListedInEachState(t *testing.T) {
	t.Parallel()
	m := newRiverMove(t)
	var cases []riverCase
	// The running jobs fill all slots, so the jobs after them remain available.
	for _, state := range []string{"completed", "cancelled", "discarded", "retryable", "scheduled", "pending", "running", "available"} {
		cases = append(cases, m.casesIn(state, len(cases))...)
	}
	require.NoError(t, m.client.QueuePause(t.Context(), "held", nil))
	for _, c := range cases {
		switch {
		case c.state == "completed" || c.state == "cancelled":
		case c.kind == "unported":
			m.mustStay(c.id, "not ported")
		case slices.Contains([]string{"discarded", "pending", "running"}, c.state):
			m.mustStay(c.id, c.state)
		case c.queue == "held":
			m.mustStay(c.id, "paused")
		default:
			m.mustMove(c.id, c.key)
		}
	}
	require.Len(t, m.moved, 6)
	m.check()

	// The page's advice makes the paused and the discarded jobs movable.
	require.NoError(t, m.client.QueueResume(t.Context(), "held", nil))
	for _, c := range cases {
		switch m.listed[fmt.Sprint(c.id)] {
		case "discarded":
			_, err := m.client.JobRetry(t.Context(), c.id)
			require.NoError(t, err)
			m.mustMove(c.id, c.key)
		case "paused":
			m.mustMove(c.id, c.key)
		}
	}
	require.Len(t, m.moved, 16)
	m.check()
}

func TestJobsMovedFromRiverDoNotDisplaceEachOther(t *testing.T) {
	t.Parallel()
	m := newRiverMove(t)
	daily := func(day int) river.InsertOpts {
		return river.InsertOpts{
			ScheduledAt: time.Date(2100, 1, day, 23, 0, 0, 0, time.UTC),
			UniqueOpts:  river.UniqueOpts{ByArgs: true, ByPeriod: 24 * time.Hour},
		}
	}
	order := riverArgs{kind: "sync-order", ID: 7, Aim: "completed"}
	m.awaitRun(m.insert(order, river.InsertOpts{UniqueOpts: daily(1).UniqueOpts}), "completed")
	m.mustStay(m.insert(order, daily(8)), "key taken") // the page's key for this kind has no period
	m.mustMove(m.insert(order, daily(1)), "order-7")
	m.mustMove(m.insert(order, river.InsertOpts{Queue: "unserved"}), "")
	m.mustMove(m.insert(riverArgs{kind: "digest", ID: 7}, daily(1)), "user-7-2100-01-01")
	m.mustMove(m.insert(riverArgs{kind: "digest", ID: 7}, daily(8)), "user-7-2100-01-08")
	for _, state := range []string{"retryable", "scheduled"} { // these would take the key of a later day
		id := m.insert(riverArgs{kind: "digest", ID: 8, Aim: state}, river.InsertOpts{UniqueOpts: daily(1).UniqueOpts})
		m.awaitRun(id, state)
		m.mustStay(id, "key unknown")
	}
	m.check()
}

func TestJobsMovedFromRiverExcludeThoseThatRebaseCannotContinue(t *testing.T) {
	t.Parallel()
	m := newRiverMove(t)
	waiting := river.InsertOpts{Queue: "unserved"}
	m.mustMove(m.insert(riverArgs{kind: "mail"}, waiting), "")
	m.mustStay(m.insert(riverArgs{kind: "mail", Text: strings.Repeat("x", 1<<20)}, waiting), "too large")
	waiting.UniqueOpts.ByArgs = true
	m.mustStay(m.insert(riverArgs{kind: "mail"}, waiting), "key unknown")
	begun := m.insert(riverArgs{kind: "mail", Aim: "one step"}, river.InsertOpts{})
	m.awaitRun(begun, "retryable")
	m.mustStay(begun, "partly done")
	m.check()
}

func TestJobsMovedFromRiverStayUniqueAfterTheyHaveCompleted(t *testing.T) {
	t.Parallel()
	m := newRiverMove(t)
	unique := river.InsertOpts{UniqueOpts: river.UniqueOpts{ByArgs: true}}
	for i, state := range []string{"cancelled", "completed"} {
		m.awaitRun(m.insert(riverArgs{kind: "sync-order", ID: i, Aim: state}, unique), state)
	}
	unique.Queue = "unserved"
	m.mustMove(m.insert(riverArgs{kind: "sync-order", ID: 2}, unique), "order-2")
	m.check()
	m.runRebase("sync-order", func(riverArgs) error { return nil })

	for key, taken := range map[string]bool{"order-0": false, "order-1": true, "order-2": true} {
		again, err := rebase.New(m.pool, nil).Enqueue(t.Context(), "sync-order", nil, &rebase.EnqueueOptions{IdempotencyKey: key, UniqueFor: 24 * time.Hour})
		require.NoError(t, err)
		require.Equal(t, taken, again.Duplicate, key)
	}
}

func TestJobsMovedFromRiverRunAsOftenAsTheyHadAttemptsLeft(t *testing.T) {
	t.Parallel()
	for _, unique := range []bool{false, true} {
		m := newRiverMove(t)
		runs := map[int]*atomic.Int64{2: {}, 3: {}, 4: {}} // by the attempts that are left
		for left := range runs {
			m.insert(riverArgs{kind: "sync-order", ID: left}, river.InsertOpts{MaxAttempts: left + 1, UniqueOpts: river.UniqueOpts{ByArgs: unique}})
		}
		m.await(`select bool_and(state = 'retryable') from river_job`)
		require.Empty(t, m.runFile())
		_, err := m.pool.Exec(t.Context(), `update rebase.jobs set run_at = now()`)
		require.NoError(t, err)
		m.runRebase("sync-order", func(args riverArgs) error {
			runs[args.ID].Add(1)
			return errors.New("failure")
		})
		for left, n := range runs {
			require.EqualValues(t, left, n.Load(), "unique: %v", unique)
		}
		// A handler can recognise its last attempt by a number in the payload.
		m.await(`select bool_and(attempts = (payload ->> 'id')::int + 1) from rebase.jobs`)
	}
}
