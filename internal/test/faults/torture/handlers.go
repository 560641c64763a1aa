//go:build unix

// The handlers do everything that a handler may do, good or bad, as the payload specifies.
// They note when they began and what they are about to return. The note of the end is written before
// the return, so a result in a row without such a note was made up.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
)

// A payload is the instruction for a job's handler.
type payload struct {
	N     int64  `json:"n,omitempty"`     // the enqueuer's own number, never used twice
	Does  string `json:"does"`            // one of the words below
	For   int64  `json:"for"`             // ms that it takes
	Times int    `json:"times,omitempty"` // the number of runs in which it does so, then it succeeds; 0: in each
	Again int64  `json:"again,omitempty"` // ms that a later run takes, which succeeds; 0: as the first
}

// The actions of a handler; three more, which call CompleteTx, are record.DoesComplete and the next
// ones. The payload contains the other details.
const (
	doesOK        = "ok"
	doesFail      = "fail"
	doesPanic     = "panic"
	doesGoexit    = "goexit"
	doesPermanent = "permanent"
	doesSnooze    = "snooze"
	doesLater     = "later"  // RetryAfter
	doesCancel    = "cancel" // itself
	doesDeaf      = "deaf"   // ignores its context
	doesQuiet     = "quiet"  // returns nil when its context ends
	doesQuery     = "query"  // waits in a query and returns its error as it is
	doesDie       = "die"    // kills its process
)

type handlers struct {
	record *record.Record
	pool   *pgxpool.Pool
	queue  *rebase.Queue
}

// handle follows the payload's instruction, and records the begin and the end.
func (h *handlers) handle(ctx context.Context, job *rebase.Job, p payload) error {
	h.record.Add(record.Note{Kind: record.Begin, Job: job.ID, Fence: job.Fence, Run: job.Runs, Task: job.Task, N: p.N, On: p.Does})
	what, err := h.do(ctx, job, p)
	n := record.Note{Kind: record.End, Job: job.ID, Fence: job.Fence, What: what}
	if err != nil {
		n.Text = err.Error()
	}
	if cause := context.Cause(ctx); cause != nil {
		n.On = cause.Error()
	}
	h.record.Add(n)
	switch {
	case what == record.CameDead:
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL) // no caller could receive the error
		select {}                                      // the signal is on its way
	case what == record.CameFail && p.Does == doesPanic:
		panic(err)
	case what == record.CameFail && p.Does == doesGoexit:
		runtime.Goexit()
	}
	return err
}

// do returns what the run has come to, and the handler's error.
func (h *handlers) do(ctx context.Context, job *rebase.Job, p payload) (string, error) {
	if p.Times > 0 && job.Runs > p.Times {
		p.Does, p.For = doesOK, 1
	}
	if p.Again > 0 && job.Runs > 1 {
		p.For = p.Again
	}
	d := time.Duration(p.For) * time.Millisecond
	switch p.Does {
	case doesDeaf:
		ctx = context.WithoutCancel(ctx)
		return came(ctx, child.Pause(ctx, d))
	case doesQuiet:
		if child.Pause(ctx, d) != nil {
			return record.CameHalf, nil
		}
		return record.CameNil, nil
	case doesQuery:
		_, err := h.pool.Exec(ctx, "select pg_sleep($1)", d.Seconds())
		return came(ctx, err)
	case record.DoesComplete, record.DoesUndo, record.DoesForget:
		return h.complete(ctx, job, p.Does, d)
	}
	if err := child.Pause(ctx, d); err != nil {
		return came(ctx, err)
	}
	switch p.Does {
	case doesFail, doesPanic, doesGoexit:
		return record.CameFail, errors.New("an ordinary failure")
	case doesPermanent:
		return record.CamePermanent, rebase.Permanent(errors.New("a permanent failure"))
	case doesSnooze:
		return record.CameSnooze, rebase.Snooze(300 * time.Millisecond)
	case doesLater:
		return record.CameFail, rebase.RetryAfter(600*time.Millisecond, errors.New("a failure that wants to wait"))
	case doesCancel:
		return record.CameCancelled, rebase.ErrCancelled
	case doesDie:
		return record.CameDead, nil
	}
	return record.CameNil, nil
}

// complete makes an effect, in half of the cases another job, and this job's end one
// commit; or it makes the three and takes them back.
func (h *handlers) complete(ctx context.Context, job *rebase.Job, does string, wait time.Duration) (string, error) {
	tx, err := h.pool.Begin(ctx)
	if err != nil {
		return came(ctx, err)
	}
	defer rollBack(ctx, tx)
	another := job.Fence%2 == 0
	if _, err := tx.Exec(ctx, "insert into torture.effects (job, fence, child) values ($1, $2, $3)", job.ID, job.Fence, another); err != nil {
		return came(ctx, err)
	}
	if another {
		if _, err := h.queue.EnqueueTx(ctx, tx, taskShort, payload{N: record.ChildOf(job.ID, job.Fence), Does: doesOK, For: 1}, nil); err != nil {
			return came(ctx, err)
		}
	}
	if err := job.CompleteTx(ctx, tx); err != nil {
		return came(ctx, err)
	}
	if err := child.Pause(ctx, wait); err != nil {
		return came(ctx, err)
	}
	switch does {
	case record.DoesUndo:
		return record.CameFail, errors.New("rolled back on purpose")
	case record.DoesForget:
		return record.CameUncommitted, nil
	}
	if err := tx.Commit(ctx); err != nil {
		return record.CameUnsure, fmt.Errorf("commit: %w", err)
	}
	return record.CameNil, nil
}

// came classifies an error by itself, without the library's help.
func came(ctx context.Context, err error) (string, error) {
	if err == nil {
		return record.CameNil, nil
	}
	if ctx.Err() != nil {
		return record.CameContext, err
	}
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		switch code := pgErr.Code; {
		case strings.HasPrefix(code, "57P0"), code == "53300":
			return record.CameInfra, err
		case strings.HasPrefix(code, "08"), code == "25006":
			return record.CameCut, err
		}
		return record.CameFail, err
	}
	_, isConnect := errors.AsType[*pgconn.ConnectError](err)
	_, isNet := errors.AsType[*net.OpError](err)
	switch {
	case isConnect:
		return record.CameInfra, err
	case errors.Is(err, pgconn.ErrConnClosed), isNet, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), pgconn.Timeout(err):
		return record.CameCut, err
	}
	return record.CameFail, err
}
