package schedules_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A roundCounter is a tracer that counts batches.
type roundCounter struct{ atomic.Int64 }

func (c *roundCounter) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	c.Add(1)
	return ctx
}

func (*roundCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (*roundCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*roundCounter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*roundCounter) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

// dueTogether makes n daily schedules, s0001 and so on, which are due now and skip a slot that is late.
func dueTogether(r *harness.Rig, n int) {
	set(r, rebase.Schedule{ID: "model", Cron: "@daily", Task: "report", CatchUp: rebase.CatchUpSkip})
	r.Exec(`
		with model as (delete from rebase.schedules returning *)
		insert into rebase.schedules (id, task, cron, zone, catch_up, next_slot, next_run_at, run_offset, ahead)
		select 's' || to_char(i, 'FM0000'), task, cron, zone, catch_up, midnight, due, due - midnight, '1 day'
		from model, generate_series(1, $1::int) i, date_trunc('day', now(), 'UTC') midnight, date_trunc('second', now()) due`, n)
}

const rejectFirst = `alter table rebase.jobs add constraint poison check (idempotency_key not like 's0001@%')`

func TestSchedulesThatCannotFireDelayNoOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const schedules = 5000
	const usualRounds = 2 * schedules / 100 // a query and a firing for each page
	for name, c := range map[string]struct {
		committed, open string
		stuck           int
	}{
		"none":                   {},
		"deleted":                {open: `delete from rebase.schedules where id = 's0001'`, stuck: 1},
		"several pages locked":   {open: `select from rebase.schedules where id <= 's0250' for update`, stuck: 250},
		"its job is rejected":    {committed: rejectFirst, stuck: 1},
		"its slot is being made": {open: `insert into rebase.schedule_slots (schedule_id, slot) select id, next_slot from rebase.schedules where id = 's0001'`, stuck: 1},
		"unreadable and locked": {
			committed: `update rebase.schedules set zone = 'Mars/Olympus', next_run_at = next_run_at - interval '1 s' where id = 's0001'`,
			open:      `select from rebase.schedules where id = 's0001' for update`, stuck: 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			var rounds roundCounter
			r := newRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &rounds }))
			dueTogether(r, schedules)
			r.Exec(c.committed)
			tx := r.Begin(pgx.TxOptions{})
			_, err := tx.Exec(t.Context(), c.open)
			require.NoError(t, err)
			f := firer(r)
			f.AsRun()
			f.Alone = false

			rounds.Store(0)
			pause := untilPause(t, f)
			require.Equal(t, schedules-c.stuck, r.Jobs(), "before the first pause")
			require.Zero(t, harness.Ask[int](r, `select sum(missed)::int from rebase.schedules`))
			require.Positive(t, rounds.Load())
			require.LessOrEqual(t, int(rounds.Load()), 2*usualRounds)
			t.Log("rounds:", rounds.Load())
			require.Equal(t, c.stuck > 0, pause <= 2*time.Second, "the stuck ones are tried again soon")

			require.NoError(t, tx.Rollback(t.Context()))
			r.Exec(`alter table rebase.jobs drop constraint if exists poison`)
			untilPause(t, f)
			require.Zero(t, harness.Ask[int](r, `select count(*)::int from rebase.schedules where next_run_at <= now() and error is null`))
		})
	}
}

// untilPause runs the firer until it plans a pause, and returns that pause.
func untilPause(t *testing.T, f *Firer) time.Duration {
	for range 200 {
		wait, err := f.Duty(t.Context(), time.Now())
		require.NoError(t, err)
		if wait > 0 {
			return wait
		}
	}
	require.Fail(t, "the firer does not pause")
	return 0
}

// rejectAPage makes 150 due schedules, and lets the database reject the jobs of the oldest 100.
func rejectAPage(r *harness.Rig) {
	dueTogether(r, 150)
	r.Exec(`update rebase.schedules set next_run_at = next_run_at - interval '1 s', run_offset = run_offset - interval '1 s' where id <= 's0100'`)
	r.Exec(`alter table rebase.jobs add constraint poison check (idempotency_key > 's0101')`)
}

func TestAFirerPausesAfterAPageWhoseSchedulesAreAllRejected(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	rejectAPage(r)
	f := firer(r)
	f.AsRun()
	untilPause(t, f)
	require.Zero(t, r.Jobs())
	untilPause(t, f)
	require.Equal(t, 50, r.Jobs(), "it then continues with the next page")
}

func TestRunOnceFiresAllOtherSchedulesBeforeItReturnsARejection(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	rejectAPage(r)
	w := r.Worker(nil)
	w.Register("other", harness.Succeed, nil)
	_, err := w.RunOnce(t.Context())
	require.ErrorContains(t, err, "poison")
	require.Equal(t, 50, r.Jobs())
}
