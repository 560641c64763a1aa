//go:build unix

// The quiet between two rounds of chaos. First the queue must get empty: jobs that the
// faults interrupted come back within one lease and some seconds. Then single jobs are enqueued,
// each when the last has been run, in four ways, on a queue on which nothing else happens
// but schedules: an idle worker would find a job without a notification only after half a
// minute.

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/faults"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/rules"
)

// lastPoll is longer than the PollInterval, within which a worker polls once more after a job. That poll would hide a
// missing wake-up.
const lastPoll = 2500 * time.Millisecond

// quiet drains and probes. Workers poll for a while after a straggler, so only a quiet without one tests the notifications.
func (r *run) quiet(ctx context.Context, random *rand.Rand, withStraggler bool) {
	from := time.Now()
	straggle := noStraggler
	if withStraggler {
		straggle = r.straggler(ctx)
	}
	empty, left := r.awaitEmpty(ctx)
	if !empty {
		straggle(ctx, from)
		r.record.Add(record.Note{Kind: record.Stuck, From: from.UnixMicro(), Text: left})
		return
	}
	r.record.Add(record.Note{Kind: record.Empty, From: from.UnixMicro(), Text: left})
	ctx, cancel := context.WithTimeout(ctx, rules.Patience)
	defer cancel()
	_ = child.Pause(ctx, lastPoll) // the workers must also prove that notifications arrive
	if id := straggle(ctx, from); id != 0 && r.awaitJob(ctx, id) != nil {
		return
	}
	_ = child.Pause(ctx, lastPoll)
	if !r.fleet.Complete() {
		return
	}
	queue := rebase.New(r.direct, nil)
	for until := time.Now().Add(quietTime * 2 / 3); ctx.Err() == nil && time.Now().Before(until); {
		n := r.jobs.n.Add(1)
		id, err := r.probe(ctx, queue, random.IntN(4), n)
		if err != nil {
			r.record.Add(record.Note{Kind: record.Enqueue, N: n, Task: taskProbe, What: record.Unknown})
			continue
		}
		if r.awaitJob(ctx, id) != nil {
			return
		}
		_ = child.Pause(ctx, between(random, 10*time.Millisecond, 400*time.Millisecond)) // the loop checks the clock
	}
}

// straggler enqueues in a transaction while all workers are busy, so that none has to be notified.
// It returns a function that commits when all have fallen asleep: they must find the job by polling,
// about as long after as the transaction took.
func (r *run) straggler(ctx context.Context) (commit func(ctx context.Context, from time.Time) (id int64)) {
	n := r.jobs.n.Add(1)
	tx, err := r.direct.Begin(ctx)
	if err != nil {
		return noStraggler
	}
	got, err := rebase.New(r.direct, nil).EnqueueTx(ctx, tx, taskProbe, payload{N: n, Does: doesOK}, &rebase.EnqueueOptions{Lane: r.jobs.lane(n)})
	if err != nil {
		rollBack(ctx, tx)
		return noStraggler
	}
	return func(ctx context.Context, from time.Time) int64 {
		if tx.Commit(ctx) != nil {
			r.record.Add(record.Note{Kind: record.Enqueue, N: n, Task: taskProbe, What: record.Unknown})
			return 0
		}
		r.record.Add(record.Note{Kind: record.Enqueue, N: n, Job: got.ID, Task: taskProbe, What: record.Committed})
		r.record.Add(record.Note{Kind: record.Probe, N: n, Job: got.ID, From: from.UnixMicro(), Text: "straggler"})
		return got.ID
	}
}

func noStraggler(context.Context, time.Time) (id int64) { return 0 }

// awaitEmpty reports whether the queue is empty before the time is over, and the jobs that
// were last seen in it.
func (r *run) awaitEmpty(ctx context.Context) (empty bool, left string) {
	ctx, cancel := context.WithTimeout(ctx, r.Visibility+rules.Patience)
	defer cancel()
	for {
		var unfinished, claims int
		var example string
		err := r.direct.QueryRow(ctx, `
select count(*), (select count(*) from rebase.claims), coalesce(string_agg(id::text, ' '), '')
from (select id from rebase.jobs where `+faults.Active+` limit 20) j`).Scan(&unfinished, &claims, &example)
		if err == nil && unfinished == 0 && claims == 0 {
			return true, left
		}
		left = fmt.Sprintf("%d claims; unfinished: %s", claims, example)
		if err != nil {
			left = "the server does not answer: " + err.Error()
		}
		if child.Pause(ctx, 50*time.Millisecond) != nil {
			return false, left
		}
	}
}

// probe enqueues one job and notes when that was committed.
func (r *run) probe(ctx context.Context, queue *rebase.Queue, way int, n int64) (id int64, err error) {
	p := payload{N: n, Does: doesOK}
	opts := &rebase.EnqueueOptions{Lane: r.jobs.lane(n)}
	var got rebase.Enqueued
	var late time.Duration
	switch way {
	case 0:
		got, err = queue.Enqueue(ctx, taskProbe, p, opts)
	case 1:
		late = 300 * time.Millisecond
		got, err = queue.Enqueue(ctx, taskProbe, p, &rebase.EnqueueOptions{Lane: opts.Lane, Delay: late})
	case 2:
		err = r.direct.QueryRow(ctx, "select rebase.enqueue($1, $2, lane => $3)", taskProbe, p, opts.Lane).Scan(&got.ID)
	case 3: // requests a wake-up long before it commits
		err = pgx.BeginFunc(ctx, r.direct, func(tx pgx.Tx) (err error) {
			if got, err = queue.EnqueueTx(ctx, tx, taskProbe, p, opts); err != nil {
				return err
			}
			return child.Pause(ctx, 400*time.Millisecond)
		})
	}
	if err != nil {
		return 0, err
	}
	r.record.Add(record.Note{Kind: record.Probe, N: n, Job: got.ID, At: time.Now().Add(late).UnixMicro(), Text: fmt.Sprint(way)})
	r.record.Add(record.Note{Kind: record.Enqueue, N: n, Job: got.ID, Task: taskProbe, What: record.Committed})
	return got.ID, nil
}

// awaitJob waits until the probe is over; retention may have deleted it already.
func (r *run) awaitJob(ctx context.Context, id int64) error {
	for {
		var over bool
		err := r.direct.QueryRow(ctx, "select coalesce((select finished_at is not null from rebase.jobs where id = $1), true)", id).Scan(&over)
		if err == nil && over {
			return nil
		}
		if err := child.Pause(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// gauge keeps the queue from growing without end, and notes when the server itself was
// slow although no fault affected it: a machine that is too busy excuses a late renewal.
func (r *run) gauge(ctx context.Context) {
	for child.Pause(ctx, gaugePeriod) == nil {
		begun := time.Now()
		var n int
		short, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := r.direct.QueryRow(short, "select count(*) from (select from rebase.jobs where "+faults.Active+" limit 2000) j").Scan(&n)
		cancel()
		if took := time.Since(begun); took > r.Visibility/8 {
			r.record.Add(record.Note{Kind: record.Fault, What: "slow server", On: "server", From: begun.UnixMicro()})
		}
		if err == nil {
			r.jobs.full.Store(n > 1000)
		}
	}
}
