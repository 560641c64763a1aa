package rebasetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/insert"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
	"github.com/rebasejobs/rebase/internal/worker/journal"
	"github.com/rebasejobs/rebase/internal/worker/recorder"
)

// This file runs one attempt in the test's transaction. The code and the statements of a worker claim, run and record
// the job, but they commit nothing, and no worker runs.
//
// There are two differences from a worker. The transaction began before its jobs were enqueued, so a statement that
// runs in it must use statement_timestamp(), and not now(). And the handler uses the same transaction as the
// bookkeeping, so the bookkeeping waits until the handler returns, even after a timeout.

// readJobs returns the jobs for which a condition on the row j holds.
func readJobs(ctx context.Context, tx pg.Tx, where string, args ...any) ([]*rebase.Job, error) {
	st := pg.Statement{SQL: `select ` + schema.JobView + ` from rebase.jobs j where ` + where, Args: args}
	jobs, err := bridge.ReadJobs(st, func(st pg.Statement) error { return exec(ctx, tx, st) })
	return jobs.([]*rebase.Job), err
}

// exec runs a worker's statement in the transaction.
func exec(ctx context.Context, tx pg.Tx, st pg.Statement) error {
	return tx.Schema.AdviseCaller(pg.Run(ctx, tx, st))
}

// A finishedRun is a Result with what only Finish and WorkAll need.
type finishedRun struct {
	*Result
	mostTries int // the highest MaxAttempts of the steps whose tries have failed
}

// workTx runs one pending job of the task: the one with the id or, if id is 0, the next that is due. If early is true,
// the job need not be due. The result is nil if there is no job to run.
func workTx(ctx context.Context, tx pg.Tx, w *rebase.Worker, task string, id int64, early bool) (*finishedRun, error) {
	run := bridge.NewRun(ctx, w, true)
	defer run.Close()
	if run.Dispatcher.Task(task) == nil {
		return nil, fmt.Errorf("the worker has no handler for task %q, only for %q", task, run.Recorder.Tasks)
	}
	if err := run.Use(ctx, tx.Raw); err != nil {
		return nil, fmt.Errorf("claim: %w", err)
	}
	if err := upkeepTx(ctx, tx, run, task); err != nil {
		return nil, fmt.Errorf("claim: %w", err)
	}
	if early {
		if err := hasten(ctx, tx, id); err != nil {
			return nil, err
		}
	}
	a, err := claimTx(ctx, tx, run, task, id, early)
	if err != nil || a == nil {
		return nil, err
	}
	o, err := runTx(ctx, tx, run, a)
	if err != nil {
		return nil, err
	}
	a.Outcome = o
	if err := execAll(ctx, tx, run.Output.InTx()...); err != nil {
		return nil, fmt.Errorf("store the output of job %d: %w", a.ID, err)
	}
	if o.Kind == history.Cancelled { // the statement that records this also publishes it
		if err := run.Subscribe(ctx, tx, insert.CancelledTopic+task); err != nil {
			return nil, fmt.Errorf("record the result of job %d: %w", a.ID, err)
		}
	}
	result, err := recordTx(ctx, tx, a, run.Recorder.Notify)
	if err == nil {
		err = followTx(ctx, tx, run, a, result)
	}
	if err != nil {
		return nil, fmt.Errorf("record the result of job %d: %w", a.ID, err)
	}
	jobs, err := readJobs(ctx, tx, `j.id = $1`, a.ID)
	if err == nil && len(jobs) == 0 {
		err = rebase.ErrNotFound
	}
	if err != nil {
		return nil, fmt.Errorf("read job %d after its attempt: %w", a.ID, err)
	}
	result.Job = jobs[0]
	return &finishedRun{result, journal.Of(a).MostTries()}, nil
}

// hastenSQL makes a job with a failed try due, as RunNow does. The trigger of schema/moves.sql then also makes the next
// try due.
const hastenSQL = `
update rebase.jobs j
set run_at = statement_timestamp()
where j.id = $1 and j.status = 'pending' and j.run_at > statement_timestamp() and j.history @> '[{"outcome": "tried"}]'`

// hasten prepares a job for an early run. It returns an error if the job is parked for Sequence or After. As with
// RunNow, a parent can start early.
func hasten(ctx context.Context, tx pg.Tx, id int64) error {
	jobs, err := readJobs(ctx, tx, `j.id = $1`, id)
	if err != nil {
		return err
	}
	if len(jobs) == 1 && jobs[0].Parked() && !jobs[0].WaitsForChildren() {
		return fmt.Errorf("job %d waits for other jobs by its Sequence or After; run those first", id)
	}
	return exec(ctx, tx, pg.Statement{SQL: hastenSQL, Args: []any{id}})
}

// claimTx claims a job and occupies a slot with it. It returns nil if there is no job.
func claimTx(ctx context.Context, tx pg.Tx, run *bridge.Run, task string, id int64, early bool) (a *dispatch.Attempt, err error) {
	claim, st := run.Claimer.One(task, id, early)
	if err := exec(ctx, tx, st); err != nil {
		return nil, fmt.Errorf("claim: %w", err)
	}
	for i := range claim.Attempts {
		if o := claim.Attempts[i].Outcome; o.Kind == history.Broken {
			return nil, fmt.Errorf("claim: %s", o.Err)
		}
	}
	run.Dispatcher.OnEvent = nil
	run.Dispatcher.Start = func(started *dispatch.Attempt) { a = started }
	run.Dispatcher.Receive(time.Now(), claim)
	return a, nil
}

// runTx runs the handler on this goroutine, so that it can end a test, and judges its result. After a failed statement
// of the handler, a savepoint keeps the transaction usable.
func runTx(ctx context.Context, tx pg.Tx, run *bridge.Run, a *dispatch.Attempt) (o dispatch.Outcome, err error) {
	if _, err := tx.Exec(ctx, savepointSQL); err != nil {
		return o, fmt.Errorf("savepoint before the handler of job %d: %w", a.ID, err)
	}
	handlerCtx, cancel := context.WithCancelCause(a.Context())
	defer cancel(nil)
	run.Dispatcher.Attach(a, cancel)
	returned := run.Call(run.UnderTest(handlerCtx, reader(tx)), a)
	cause := context.Cause(handlerCtx)
	// The changes remain even if the handler has failed, as its own commits would outside a test.
	if _, err = tx.Exec(ctx, releaseSQL); err != nil {
		_, err = tx.Exec(ctx, undoSQL)
	}
	if err != nil {
		return o, fmt.Errorf("the handler of job %d has broken the transaction (it returned: %v; its context: %v): %w", a.ID, returned, cause, err)
	}
	return run.Judge(cause, a, returned), nil
}

// recordTx writes the outcome, unless CompleteTx has already ended the job or the handler has lost it.
func recordTx(ctx context.Context, tx pg.Tx, a *dispatch.Attempt, notify int32) (*Result, error) {
	round := &dispatch.Round{Others: []*dispatch.Attempt{a}, Ended: map[int]history.Status{}}
	if err := exec(ctx, tx, recorder.Record(round, notify)); err != nil {
		return nil, err
	}
	if err := exec(ctx, tx, recorder.Over([]*dispatch.Claim{a.Claim})); err != nil {
		return nil, err
	}
	status, recorded := round.Ended[0]
	if !recorded {
		return answerTx(ctx, tx, a)
	}
	// outcomes and events have the same names
	r := &Result{Outcome: rebase.EventKind(a.Outcome.Kind), Err: a.Outcome.Cause}
	switch rebase.Status(status) {
	case rebase.StatusPending:
		r.Delay = a.Outcome.Delay
		if w := a.Outcome.Wait; w != nil && !w.Timer {
			r.Awaits = w.Name
		}
	case rebase.StatusFailed:
		r.Outcome = rebase.EventDead
	}
	return r, nil
}

// followTx stores the result that the handler has set, publishes a dead letter, and makes the parent due if no child is
// left.
func followTx(ctx context.Context, tx pg.Tx, run *bridge.Run, a *dispatch.Attempt, result *Result) error {
	if result.Outcome == rebase.EventDead {
		if err := run.Subscribe(ctx, tx, insert.FailedTopic+a.Task); err != nil {
			return err
		}
	}
	if err := execAll(ctx, tx, slices.Concat(run.Recorder.Publish([]int64{a.ID}), run.Recorder.Ended([]*dispatch.Attempt{a}))...); err != nil {
		return err
	}
	return upkeepTx(ctx, tx, run, a.Task)
}

// upkeepTx does the work of a worker between attempts: it makes parents due, and applies the task's replacements.
func upkeepTx(ctx context.Context, tx pg.Tx, run *bridge.Run, task string) error {
	if err := execAll(ctx, tx, run.Releaser.InTx()...); err != nil {
		return err
	}
	return applyReplacements(ctx, tx, task)
}

// answerTx returns the Result of an attempt whose outcome could not be written, because the job's row has lost the
// claim's fence. Either the handler has ended the job itself, for example with CompleteTx, or the attempt has lost the
// job.
func answerTx(ctx context.Context, tx pg.Tx, a *dispatch.Attempt) (*Result, error) {
	var mismatches []dispatch.FenceMismatch
	if err := exec(ctx, tx, recorder.FindMismatches([]*dispatch.Attempt{a}, &mismatches)); err != nil {
		return nil, err
	}
	err := a.Outcome.Cause
	if len(mismatches) == 0 || !mismatches[0].Recorded() {
		return &Result{Outcome: rebase.EventLeaseLost, Err: cmp.Or(err, rebase.ErrLeaseLost)}, nil
	}
	if errors.Is(err, dispatch.ErrNotCommitted) {
		err = nil // the handler returned nil, and its CompleteTx is in this transaction
	}
	return &Result{Outcome: rebase.EventSucceeded, Err: err}, nil
}
