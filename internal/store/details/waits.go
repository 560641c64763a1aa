package details

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
)

// The statements of a handler's waits: for a signal, a time or all children (schema/steps.sql), and for one child or the
// first of several events (schema/children.sql).

// A Wait describes what ends a wait.
type Wait struct {
	Timeout time.Duration
	Sleeps  bool
	Events  []Event // nil if the signal with the wait's name ends it
}

// Call returns the kind of the wait.
func (w Wait) Call() Call {
	switch {
	case w.Events != nil:
		return CallSelect
	case w.Sleeps:
		return CallSleep
	}
	return CallAwait
}

// An Event is a signal, or the end of a child.
type Event struct {
	Signal string
	Child  int64
}

const (
	awaitSQL = `
from rebase.await($1::pg_catalog.int8, $2::pg_catalog.int8, $3::pg_catalog.text, $4::pg_catalog.int8, $5::pg_catalog.interval, $6::pg_catalog.bool)`

	awaitFirstSQL = `
from rebase.await_first($1::pg_catalog.int8, $2::pg_catalog.int8, $3::pg_catalog.text, $4::pg_catalog.int8, $5::pg_catalog.interval,
  $6::pg_catalog.text[], $7::pg_catalog.int8[])`
)

// Await begins or continues a wait. The outcome is [v] after a signal or an event, and [] after the timeout. It is nil
// if the job must wait.
func (s *Steps) Await(ctx context.Context, k Key, w Wait) (outcome []byte, remaining time.Duration, err error) {
	var us *int64
	st := pg.Statement{SQL: awaitSQL, Args: []any{s.Job, s.Token, k.Name, k.N, pg.Interval(w.Timeout)}, Rows: pg.Scan(&outcome, &us, nil)}
	if w.Events == nil {
		st.Args = append(st.Args, w.Sleeps)
	} else {
		signals, children := split(w.Events)
		st.SQL = awaitFirstSQL
		st.Args = append(st.Args, signals, children)
	}
	st.SQL = `select outcome, remaining` + s.mark(`$4::pg_catalog.int8`) + st.SQL
	if s.Renews.Load() {
		st.SQL += ` where case when outcome is null then true else ` + renewSQL + ` end`
	}
	err = s.run(ctx, st)
	return outcome, pg.Microseconds(us), err
}

func split(events []Event) (signals []string, children []int64) {
	for _, e := range events {
		if e.Child != 0 {
			children = append(children, e.Child)
		} else {
			signals = append(signals, e.Signal)
		}
	}
	return signals, children
}

// droppableSQL relies on steps_pkey.
const droppableSQL = `
select (extract(epoch from e.received) operator(pg_catalog.*) 1000000)::pg_catalog.int8
from rebase.steps e
where e.job operator(pg_catalog.=) $1::pg_catalog.int8 and e.kind operator(pg_catalog.=) 'wait'
and e.name operator(pg_catalog.=) $2::pg_catalog.text and e.n operator(pg_catalog.=) $3::pg_catalog.int8 and e.received is not null
and not exists (
  select from rebase.steps l
  where l.job operator(pg_catalog.=) e.job and l.kind operator(pg_catalog.=) 'wait' and l.at operator(pg_catalog.>) e.received)
and ` + pg.Replan

// Droppable returns the id by which rebase.drop_signal finds the signal that a wait has received. It returns 0 if the
// job has begun another wait since, because earlier code has then accepted the signal.
func (s *Steps) Droppable(ctx context.Context, k Key) (id int64, err error) {
	err = s.run(ctx, pg.Statement{SQL: droppableSQL, Args: []any{s.Job, k.Name, k.N}, Rows: pg.Scan(&id)})
	return id, err
}

// continuedSQL relies on steps_pkey. A wait that has received its signal before schema version 32 has no time of receipt.
// Its signal cannot be dropped, and its worker has accepted it.
const continuedSQL = `
select e.received is null or exists (
  select from rebase.steps l
  where l.job operator(pg_catalog.=) e.job and l.kind operator(pg_catalog.=) any('{step,try,wait}') and l.at operator(pg_catalog.>) e.received)
from rebase.steps e
where e.job operator(pg_catalog.=) $1::pg_catalog.int8 and e.kind operator(pg_catalog.=) 'wait'
and e.name operator(pg_catalog.=) $2::pg_catalog.text and e.n operator(pg_catalog.=) $3::pg_catalog.int8
and ` + pg.Replan

// Continued reports whether the job has stored a step or a wait since this wait received its signal.
func (s *Steps) Continued(ctx context.Context, k Key) (continued bool, err error) {
	ctx, stop := lingering(ctx, ctx) // a stored outcome is also returned after the end of ctx
	defer stop()
	err = s.run(ctx, pg.Statement{SQL: continuedSQL, Args: []any{s.Job, k.Name, k.N}, Rows: pg.Scan(&continued)})
	return continued, err
}

// StartedSQL makes the new child $1 end with its parent. It runs under the application's settings, and relies on the
// primary key.
const StartedSQL = `update rebase.details set started = true where id operator(pg_catalog.=) $1::pg_catalog.int8 and ` + pg.Replan

// An End is the state of a child.
type End struct {
	Status history.Status // "" if the child was deleted
	Error  string
	Result []byte // nil if there is none
	marked bool   // an operator has marked it as succeeded
}

// LacksResult reports whether the child's handler has succeeded without a result.
func (e End) LacksResult() bool {
	return e.Status == history.StatusSucceeded && e.Result == nil && !e.marked
}

const awaitChildSQL = `
from rebase.await_child($1::pg_catalog.int8, $2::pg_catalog.int8, $3::pg_catalog.text, $4::pg_catalog.int8)`

// markedSQL reports whether an operator has marked the job $1 as succeeded. It relies on the primary key.
const markedSQL = `
select (pg_catalog.jsonb_extract_path_text(j.history, '-1', 'outcome') operator(pg_catalog.=) '` + string(history.Marked) + `') is true
from rebase.jobs j
where j.id operator(pg_catalog.=) $1::pg_catalog.int8 and ` + pg.Replan

// AwaitChild reports whether a child has ended. If it has not, the job has an open wait with the name. LacksResult is
// valid only with needsResult.
func (s *Steps) AwaitChild(ctx context.Context, name string, child int64, needsResult bool) (e End, ended bool, err error) {
	var status string
	sql := `select status, error, result` + s.mark(`0`) + awaitChildSQL
	err = s.run(ctx, pg.Statement{SQL: sql, Args: []any{s.Job, s.Token, name, child}, Rows: pg.Scan(&status, &e.Error, &e.Result, nil)})
	e.Status = history.Status(status)
	if err == nil && needsResult && e.LacksResult() {
		err = s.run(ctx, pg.Statement{SQL: markedSQL, Args: []any{child}, Rows: pg.Scan(&e.marked)})
	}
	return e, e.Status != history.StatusPending && e.Status != history.StatusRunning, err
}
