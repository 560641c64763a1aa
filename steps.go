package rebase

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/details"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Each run of a job starts at the top of its handler. A step or a wait whose outcome is stored returns that outcome, so the handler
// quickly reaches the place at which the last run ended. Steps are matched by their names, and not by their order. signal.go has the waits.

const (
	maxValue = 64 << 10
	maxSteps = 1000 // and waits, of one job
)

// Step calls f and stores its value. Later runs of the job get the value without a call. If f returns an error, Step stores
// nothing and returns that error. If the process dies before the value is stored, f runs again, so it must be idempotent.
// Code outside of steps runs in every run.
//
// The value is encoded as JSON, at most 64 KiB. Step returns the decoded value also in the first run, so that all runs see
// the same. The name has 1 to 255 bytes, and must occur only once in a run. A job has at most 1,000 steps and waits. If one
// of these rules is broken, Step returns a *PayloadError that is also Permanent.
//
// Steps may run at the same time. If ctx has ended, Step does not call f. It returns ErrLeaseLost if the attempt no longer
// holds the job, and a *SchemaError without the table for steps or its privileges. If no worker has given the job to a
// handler, as in a unit test, Step only calls f.
func Step[T any](ctx context.Context, job *Job, name string, f func(context.Context) (T, error)) (v T, err error) {
	s := job.journal()
	if s == nil {
		return f(ctx)
	}
	return step(ctx, s, name, func(ctx context.Context, encode encoder[T]) error {
		return s.db.Store(ctx, name, func(ctx context.Context) ([]byte, error) { return encode(f(ctx)) })
	})
}

// StepTx is [Step] in a transaction that also stores the value, so the changes of f are committed exactly once. The
// transaction is READ COMMITTED, on the queue's pool. f must neither commit it nor roll it back, and may call CompleteTx.
// Without a worker, StepTx returns an error; use package rebasetest.
func StepTx[T any](ctx context.Context, job *Job, name string, f func(context.Context, pgx.Tx) (T, error)) (v T, err error) {
	s := job.journal()
	if s == nil {
		return v, notRunning("StepTx")
	}
	return step(ctx, s, name, func(ctx context.Context, encode encoder[T]) error {
		return s.db.StoreTx(ctx, name, func(ctx context.Context, tx pgx.Tx) ([]byte, error) {
			if err := job.run.w.q.anchor(ctx, tx); err != nil {
				return nil, err
			}
			return encode(f(ctx, tx))
		})
	})
}

// WrapSteps is for Middleware that observes steps. For each step of this run whose value is not stored yet, the job calls
// wrap. wrap must call step once, with ctx or a context that is derived from it. step runs the step and stores its value.
// The function of the first call of WrapSteps is the outermost.
func (j *Job) WrapSteps(wrap func(ctx context.Context, name string, step func(context.Context) error)) {
	if s := j.journal(); s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.wraps = append(s.wraps, wrap)
	}
}

// An encoder turns the results of a step's function into the value to store.
type encoder[T any] func(T, error) ([]byte, error)

// step returns the stored value, or calls store.
func step[T any](ctx context.Context, s *journal, name string, store func(context.Context, encoder[T]) error) (v T, err error) {
	key := details.Key{Name: name}
	stored, err := s.begin(ctx, &key)
	if err != nil {
		return v, err
	}
	if stored != nil {
		return decodeValue[T](key, stored)
	}
	var own error // the error of the step's function, or of encoding its value
	err = s.wrapped(context.WithValue(ctx, s, name), name, func(ctx context.Context) error {
		err := store(ctx, func(value T, err error) (raw []byte, _ error) {
			own = err
			if own == nil {
				raw, v, own = roundTrip(s, key, value)
			}
			return raw, own
		})
		if own != nil {
			return own
		}
		return s.written(ctx, key, err)
	})
	if err != nil {
		s.forget(key)
		return *new(T), err
	}
	return v, nil
}

// roundTrip returns the JSON of a step's value, and the value that later runs will decode from it.
func roundTrip[T any](s *journal, key details.Key, value T) (raw []byte, v T, err error) {
	raw, reason := encodeValue(value)
	if reason == "" {
		if err = json.Unmarshal(raw, &v); err == nil {
			return raw, v, nil
		}
		reason = "its JSON cannot be decoded: " + err.Error()
	}
	return nil, v, s.refuse(key, "value", reason)
}

// encodeValue accepts a []byte, because the reader has the same type.
func encodeValue(v any) (raw []byte, reason string) {
	if b, ok := v.([]byte); ok {
		raw, _ = json.Marshal(b) // bytes can be encoded
		v = json.RawMessage(raw)
	}
	return payload.Encode(v, maxValue)
}

func decodeValue[T any](key details.Key, raw []byte) (v T, err error) {
	if err := json.Unmarshal(raw, &v); err != nil {
		return *new(T), fmt.Errorf("rebase: %s: decode the stored value: %w", callOf(key), err)
	}
	return v, nil
}

// callOf names a step or a wait in errors.
func callOf(key details.Key) string {
	switch {
	case !key.Wait:
		return fmt.Sprintf("step %q", payload.Storable(key.Name, 100))
	case key.Name == "":
		return "wait for children"
	}
	return fmt.Sprintf("wait %q", payload.Storable(key.Name, 100))
}

// A journal contains the steps and waits of one run.
type journal struct {
	job *Job
	db  details.Steps

	waiting sync.Mutex // held during a wait

	mu     sync.Mutex             // guards the following fields
	values map[details.Key][]byte // the values that earlier runs have stored; nil for the other steps and waits that count for maxSteps
	calls  map[details.Key]int    // counts this run's steps, and its waits with an outcome; the N of each key is zero
	wraps  []func(context.Context, string, func(context.Context) error)
}

// journal returns nil if no worker has given the job to a handler.
func (j *Job) journal() *journal {
	if j == nil || j.run == nil {
		return nil
	}
	a := j.attempt
	return a.Journal(func() any {
		return &journal{job: j, db: details.Steps{Job: a.ID, Token: a.Claim.Token, Pool: j.run.w.q.pool, Tx: j.run.tx}}
	}).(*journal)
}

// begin counts a step, or sets the number of a wait. It returns the stored value, or nil if the call must go on.
func (s *journal) begin(ctx context.Context, key *details.Key) (stored []byte, err error) {
	if _, wait := s.job.attempt.Ending(); wait != nil {
		return nil, wait.Snooze
	}
	if reason := payload.CheckTask(key.Name); reason != "" && !key.Wait {
		return nil, s.refuse(*key, "name", reason)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.loadLocked(ctx); err != nil {
		return nil, err
	}
	n := s.calls[*key]
	if n > 0 && !key.Wait {
		return nil, s.refuse(*key, "name", "it occurs twice in one run; in a loop, add the item to the name")
	}
	key.N = n
	if !key.Wait {
		s.calls[*key]++
	}
	stored, known := s.values[*key]
	switch {
	case stored != nil:
		return stored, nil
	case ctx.Err() != nil:
		return nil, fmt.Errorf("rebase: %s: %w", callOf(*key), context.Cause(ctx))
	case !known && len(s.values) >= maxSteps:
		return nil, s.refuse(*key, "steps", fmt.Sprintf("the job already has %d steps and waits; continue in a new job", maxSteps))
	}
	s.values[*key] = nil
	return nil, nil
}

// loadLocked reads the values of earlier runs once.
func (s *journal) loadLocked(ctx context.Context) error {
	if s.values != nil {
		return nil
	}
	if !s.job.run.schema.Features().Steps {
		return &SchemaError{Supports: schema.NewestVersion(), Reason: "steps and waits need the tables rebase.steps and rebase.conditions of version 18, and their privileges"}
	}
	values := map[details.Key][]byte{}
	if s.job.attempt.Resumes() {
		var err error
		values, err = s.db.Stored(ctx)
		if err != nil {
			return fmt.Errorf("rebase: read the steps: %w", err)
		}
	}
	s.values = values
	s.calls = map[details.Key]int{}
	return nil
}

// forget stops counting a step that has failed.
func (s *journal) forget(key details.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.values, key)
}

// wrapped calls f inside the functions of WrapSteps.
func (s *journal) wrapped(ctx context.Context, name string, f func(context.Context) error) error {
	s.mu.Lock()
	wraps := s.wraps
	s.mu.Unlock()
	for i := len(wraps) - 1; i >= 0; i-- {
		inner := f
		f = func(ctx context.Context) error {
			err := errStepNotCalled
			wraps[i](ctx, name, func(ctx context.Context) error { err = inner(ctx); return err })
			return err
		}
	}
	return f(ctx)
}

// written translates the error of a statement that writes a step or a wait.
func (s *journal) written(ctx context.Context, key details.Key, err error) error {
	s.job.attempt.SetDetailed() // also after an error, because the reply to the commit may be lost
	switch {
	case err == nil:
		return nil
	case sqlState(err) == details.LostState:
		return ErrLeaseLost
	case context.Cause(ctx) == ErrLeaseLost:
		return fmt.Errorf("rebase: %s: %w: %w", callOf(key), ErrLeaseLost, err)
	}
	return fmt.Errorf("rebase: %s: %w", callOf(key), err)
}

// refuse returns an error that another attempt would repeat.
func (s *journal) refuse(key details.Key, field, reason string) error {
	return Permanent(&PayloadError{Task: payload.Storable(s.job.attempt.Task, 100), Field: field, Reason: reason, call: callOf(key)})
}
