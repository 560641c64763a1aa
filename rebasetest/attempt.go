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
	"github.com/rebasejobs/rebase/internal/store/insert"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
	"github.com/rebasejobs/rebase/internal/worker/journal"
	"github.com/rebasejobs/rebase/internal/worker/recorder"
)

// This file runs one attempt. The code and the statements of a worker claim, run and record the job, but no worker runs.
// With a pool, the claim commits before the handler starts, and the result after it has returned.
//
// There are two differences from a worker. The test's transaction began before its jobs were enqueued, so a statement
// that runs in it must use statement_timestamp(), and not now(). And the handler runs on the test's goroutine, so the
// bookkeeping waits until the handler returns, even after a timeout.

// A finishedRun is a Result with what only Finish and WorkAll need.
type finishedRun struct {
	*Result
	mostTries int // the highest MaxAttempts of the steps whose tries have failed
}

// attempt runs one pending job of the task: the one with the id or, if id is 0, the next that is due. If early is true,
// the job need not be due. The result is nil if there is no job to run.
func attempt(ctx context.Context, db database, w *rebase.Worker, task string, id int64, early bool) (*finishedRun, error) {
	run := bridge.NewRun(ctx, w, true)
	defer run.Close()
	if run.Dispatcher.Task(task) == nil {
		return nil, fmt.Errorf("the worker has no handler for task %q, only for %q", task, run.Recorder.Tasks)
	}
	var a *dispatch.Attempt
	err := db.change(ctx, func(tx pg.Tx) (err error) {
		if err := prepare(ctx, db, tx, run, task); err != nil {
			return fmt.Errorf("claim: %w", err)
		}
		if early {
			if err := hasten(ctx, tx, id); err != nil {
				return err
			}
		}
		a, err = claimTx(ctx, tx, run, task, id, early)
		return err
	})
	if err != nil || a == nil {
		return nil, err
	}
	if a.Outcome, err = handle(ctx, db, run, a); err != nil {
		return nil, err
	}
	var result *Result
	err = db.change(ctx, func(tx pg.Tx) (err error) {
		result, err = conclude(ctx, tx, run, a)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &finishedRun{result, journal.Of(a).MostTries()}, nil
}

// prepare does what a worker has done before it claims a job of the task.
func prepare(ctx context.Context, db database, tx pg.Tx, run *bridge.Run, task string) (err error) {
	if db.commits() {
		run.Dispatcher.FailureDelay = 0 // no heartbeat could reveal an outage in that time
		err = run.Subscribe(ctx, tx, "")
	} else {
		err = run.Use(ctx, db.tx)
	}
	if err != nil {
		return err
	}
	return upkeepTx(ctx, tx, run, task)
}

// conclude stores the output and the outcome of an attempt, with all that follows from them.
func conclude(ctx context.Context, tx pg.Tx, run *bridge.Run, a *dispatch.Attempt) (*Result, error) {
	if err := execAll(ctx, tx, run.Output.InTx()...); err != nil {
		return nil, fmt.Errorf("store the output of job %d: %w", a.ID, err)
	}
	if a.Outcome.Kind == history.Cancelled { // the statement that records this also publishes it
		if err := run.Subscribe(ctx, tx, insert.CancelledTopic+a.Task); err != nil {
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
	return result, nil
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

// handle runs the handler on this goroutine, so that it can end a test, and judges its result.
func handle(ctx context.Context, db database, run *bridge.Run, a *dispatch.Attempt) (o dispatch.Outcome, err error) {
	handlerCtx, cancel := context.WithCancelCause(a.Context())
	defer cancel(nil)
	run.Dispatcher.Attach(a, cancel)
	var returned, cause error
	call := func(ctx context.Context) {
		returned = run.Call(ctx, a)
		cause = context.Cause(handlerCtx)
	}
	if db.commits() {
		call(handlerCtx)
		err = awaitUnlocked(ctx, db, a.ID)
	} else {
		err = inSavepoint(ctx, db.queue.Join(db.tx), func() { call(run.UnderTest(handlerCtx, db.reader())) })
	}
	if err != nil {
		return o, fmt.Errorf("the handler of job %d %w (it returned: %v; its context: %v)", a.ID, err, returned, cause)
	}
	return run.Judge(cause, a, returned), nil
}

// inSavepoint keeps the test's transaction usable after a failed statement of the handler. Otherwise the changes remain,
// even if the handler has failed, as its own commits would outside a test.
func inSavepoint(ctx context.Context, tx pg.Tx, handler func()) error {
	if _, err := tx.Exec(ctx, savepointSQL); err != nil {
		return fmt.Errorf("has got no savepoint: %w", err)
	}
	handler()
	_, err := tx.Exec(ctx, releaseSQL)
	if err != nil {
		_, err = tx.Exec(ctx, undoSQL)
	}
	if err != nil {
		return fmt.Errorf("has broken the transaction: %w", err)
	}
	return nil
}

// awaitUnlocked waits until no transaction holds the job's row, because the statement that records a result skips a
// locked row. The server ends an interrupted transaction only after the handler has returned.
func awaitUnlocked(ctx context.Context, db database, id int64) error {
	err := db.query(ctx,
		pg.Statement{SQL: `set local lock_timeout = '10s'`},
		pg.Statement{SQL: `select from rebase.jobs where id = $1 for no key update`, Args: []any{id}})
	switch {
	case pg.IsLockTimeout(err):
		return errors.New("has returned, but a transaction still locks the job; commit it or roll it back")
	case err != nil:
		return fmt.Errorf("has returned, but the job cannot be read: %w", err)
	}
	return nil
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
		err = nil // the handler returned nil, and its CompleteTx has taken effect
	}
	return &Result{Outcome: rebase.EventSucceeded, Err: err}, nil
}
