package expiry_test

// Guarantee 24, for each state of a job and each operation. TestExpiryWithEachEnqueueOption and
// TestExpiryAfterEachEndOfARun have the other two sides of this table.

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// A cell is the job after the operation and a sweep: pending, running, dead, cancelled, succeeded, expired (x) or
// deleted (-). "+" means that its expiry is later, "0" that it has none, and "*" that a new job has its key.
const (
	beforeTheExpiry = `
operation          due  delayed  retry  sleep  signal  turn  parent  running  dead  cancelled  succeeded
nothing            p    p        p      p      p       p     p       r        d     c          s
PauseLane          p    p        p      p      p       p     p       r        d     c          s
RunNow             p    p        p      p      p       p     p       r        d     c          s
Send               p    p        p      p      p       p     p       r        d     c          s
Edit:payload       p    p        p      p      p       p     p       r        d     c          s
Edit:now           p    p        p      p      p       p     p       r        d     c          s
Edit:later         p+   p+       p+     p      p       p+    p+      r        d+    c          s
Cancel             c    c        c      c      c       c     c       c        d     c          s
Delete             -    -        -      -      -       -     -       r        -     -          -
MarkSucceeded      s    s        s      s      s       s     s       r        s     c          s
Restart            p    p        p      p      p       p     p       p0       d     c          s
Retry              p    p        p      p      p       p     p       r        p0    p0         p0
Redrive            p    p        p      p      p       p     p       r        p     c          s
Redrive:cancelled  p    p        p      p      p       p     p       r        d     p0         s
Enqueue            p    p        p      p      p       p     p       r        d*    c*         s*
Enqueue:ExpiresIn  p    p        p      p      p       p     p       r        d*    c*         s*
SendOrStartTx      p    p        p      p      p       p     p       r        d*    c*         s*
Replace            p+   p+       p+     p+     p+      p+    p+      r        d*    c*         s*`

	afterTheExpiry = `
operation          due  delayed  retry  sleep  signal  turn  parent  running  dead  cancelled  succeeded
nothing            x    x        x      x      x       x     x       r        d     c          s
PauseLane          x    x        x      x      x       x     x       r        d     c          s
RunNow             x    x        x      x      x       x     x       r        d     c          s
Send               x    x        x      x      x       x     x       r        d     c          s
Edit:payload       x    x        x      x      x       x     x       r        d     c          s
Edit:now           x    x        x      x      x       x     x       r        d     c          s
Edit:later         p+   x        x      x      x       p+    p+      r        d+    c          s
Cancel             c    c        c      c      c       c     c       c        d     c          s
Delete             -    -        -      -      -       -     -       r        -     -          -
MarkSucceeded      s    s        s      s      s       s     s       r        s     c          s
Restart            x    x        x      x      x       x     x       p0       d     c          s
Retry              x    x        x      x      x       x     x       r        p0    p0         p0
Redrive            x    x        x      x      x       x     x       r        d     c          s
Redrive:cancelled  x    x        x      x      x       x     x       r        d     p0         s
Enqueue            x    x        x      x      x       x     x       r        d*    c*         s*
Enqueue:ExpiresIn  x*   x*       x*     x*     x*      x*    x*      r        d*    c*         s*
SendOrStartTx      x*   x*       x*     x*     x*      x*    x*      r        d*    c*         s*
Replace            x*   x*       x*     x*     x*      x*    x*      r        d*    c*         s*`
)

// A state is reached by the options of the enqueue, a first run, and a later call. Each can be nil.
type state struct {
	options func(r *harness.Rig, o *options)
	handler rebase.Handler
	running bool // that run does not end
	then    func(r *harness.Rig, id int64)
}

func answers(err error) rebase.Handler {
	return func(context.Context, *rebase.Job) error { return err }
}

func sleeps(ctx context.Context, j *rebase.Job) error { return j.Sleep(ctx, "nap", 9*time.Hour) }

func awaits(ctx context.Context, j *rebase.Job) error {
	_, _, err := signal.Await(ctx, j, 9*time.Hour)
	return err
}

var states = map[string]state{
	"due":     {},
	"delayed": {options: func(_ *harness.Rig, o *options) { o.Delay = time.Hour }},
	"retry":   {handler: answers(harness.ErrBoom)},
	"sleep":   {handler: sleeps},
	"signal":  {handler: awaits},
	"turn": {options: func(r *harness.Rig, o *options) {
		o.Sequence = o.IdempotencyKey
		r.Enqueue("first", &options{Sequence: o.Sequence})
	}},
	"parent":    {options: func(_ *harness.Rig, o *options) { o.Children = []rebase.Item{{Task: "child"}} }},
	"running":   {handler: harness.UntilDone, running: true},
	"dead":      {handler: answers(rebase.Permanent(harness.ErrBoom))},
	"cancelled": {then: func(r *harness.Rig, id int64) { require.NoError(r.T, r.Q.Cancel(r.T.Context(), id, "unwanted")) }},
	"succeeded": {handler: harness.Succeed},
}

// operate applies an operation to a job. The name is also the job's key and its lane.
func operate(r *harness.Rig, name string, id int64) (err error) {
	ctx, q := r.T.Context(), r.Q
	only := rebase.Filter{IDs: rebase.IDs(id)}
	again := &options{IdempotencyKey: name, ExpiresIn: 9 * time.Hour}
	switch name {
	case "nothing":
	case "PauseLane":
		err = q.PauseLane(ctx, "t", name)
	case "RunNow":
		_, err = q.RunNow(ctx, only)
	case "Send":
		err = signal.Send(ctx, q, id, 1)
	case "Edit:payload":
		err = q.Edit(ctx, id, rebase.Edit{Payload: 1})
	case "Edit:now":
		err = q.Edit(ctx, id, rebase.Edit{RunAt: time.Now().Add(-time.Minute)})
	case "Edit:later":
		err = q.Edit(ctx, id, rebase.Edit{RunAt: time.Now().Add(5 * time.Hour)})
	case "Cancel":
		err = q.Cancel(ctx, id, "unwanted")
	case "Delete":
		err = q.Delete(ctx, id)
	case "MarkSucceeded":
		err = q.MarkSucceeded(ctx, id, "by hand")
	case "Restart":
		err = q.Restart(ctx, id, 0)
	case "Retry":
		err = q.Retry(ctx, id)
	case "Redrive":
		_, err = q.Redrive(ctx, only, 0)
	case "Redrive:cancelled":
		only.Status = rebase.StatusCancelled
		_, err = q.Redrive(ctx, only, 0)
	case "Enqueue":
		r.Offer("t", harness.Keyed(name))
	case "Enqueue:ExpiresIn":
		r.Offer("t", again)
	case "SendOrStartTx":
		err = pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
			_, err := signal.SendOrStartTx(ctx, q, tx, rebase.Item{Task: "t", Options: again}, 1)
			return err
		})
	case "Replace":
		again.Replace = true
		r.Offer("t", again)
	default:
		r.T.Fatalf("unknown operation %q", name)
	}
	_, wrongState := errors.AsType[*rebase.StateError](err)
	if wrongState || err != nil && strings.Contains(err.Error(), "the job has expired") {
		return nil
	}
	return err
}

// cellSQL describes the job $1, whose expiry was $2, and whose key is $3.
const cellSQL = `
select coalesce((
  select case when last_error = 'expired' then 'x' when dead then 'd' else left(status, 1) end ||
    case when expires_at is null then '0' when expires_at > $2 then '+' when expires_at < $2 then ' earlier' else '' end
  from rebase.jobs where id = $1), '-') ||
  case when exists (select from rebase.jobs where idempotency_key = $3 and id <> $1 and status = 'pending') then '*' else '' end`

// reach brings one job for each operation into the state, and pauses their task.
func (s state) reach(r *harness.Rig, operations []string) (ids []int64) {
	for _, name := range operations {
		o := &options{IdempotencyKey: name, Lane: name, ExpiresIn: 2 * time.Hour}
		if s.options != nil {
			s.options(r, o)
		}
		id := r.Enqueue("t", o)
		if s.then != nil {
			s.then(r, id)
		}
		ids = append(ids, id)
	}
	switch {
	case s.running:
		began := make(chan struct{}, len(ids))
		o := &rebase.WorkerOptions{Concurrency: len(ids), ShutdownTimeout: time.Millisecond}
		r.Handle("t", o, func(ctx context.Context, j *rebase.Job) error {
			began <- struct{}{}
			return s.handler(ctx, j)
		})
		for range ids {
			harness.Await(r.T, began)
		}
	case s.handler != nil: // a worker that remained could lock a job, which the sweep of column would then skip
		r.Drain(map[string]rebase.Handler{"t": s.handler})
	}
	require.NoError(r.T, r.Q.PauseTask(r.T.Context(), "t"))
	return ids
}

func TestExpiryInEachStateWithEachOperation(t *testing.T) {
	t.Parallel()
	for when, table := range map[string]string{"before": beforeTheExpiry, "after": afterTheExpiry} {
		var rows [][]string
		var operations []string
		for line := range strings.Lines(strings.TrimSpace(table)) {
			rows = append(rows, strings.Fields(line))
			operations = append(operations, strings.Fields(line)[0])
		}
		for name, s := range states {
			t.Run(name+", "+when+" the expiry", func(t *testing.T) {
				t.Parallel()
				place := slices.Index(rows[0], name)
				want := map[string]string{}
				for _, row := range rows[1:] {
					want[row[0]] = row[place]
				}
				require.Equal(t, want, column(t, s, when == "after", operations[1:]))
			})
		}
	}
}

// column returns the cells of a state, by operation.
func column(t *testing.T, s state, expired bool, operations []string) map[string]string {
	r := harness.NewRig(t)
	ids := s.reach(r, operations)
	if expired {
		// The reminders stay, so that no sweep precedes the operations.
		r.Exec(`update rebase.jobs set expires_at = now() where task = 't'`)
	}
	expiries := harness.List[time.Time](r, `select expires_at from rebase.jobs where task = 't' order by id`)
	for i, name := range operations {
		require.NoError(t, operate(r, name, ids[i]), name)
	}
	r.Until(func() bool {
		require.NoError(t, r.Stepper().TakeOver())
		return s.running || harness.Ask[int](r, `select count(*) from rebase.replacements`) == 0
	}, "the replacements are applied")
	r.Exec(`select rebase.expire(array(select job from rebase.expiry_reminders), 0)`)
	cells := map[string]string{}
	for i, name := range operations {
		cells[name] = harness.Ask[string](r, cellSQL, ids[i], expiries[i], name)
	}
	return cells
}
