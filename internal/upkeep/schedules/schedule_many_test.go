package schedules_test

// Many workers, many schedules: each slot is one job, and the cost of a poll depends on how
// many schedules are due, not on how many exist.

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/wire"
	"github.com/rebasejobs/rebase/internal/upkeep/schedules"
)

// 20 workers at the same time, 60 schedules with five missed slots each, half of them declared
// by all and half set at run time, moved back again and again while they fire: each slot has
// exactly one job, and no worker logs an error or a warning.
func TestTwentyWorkersMakeOneJobASlot(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	var declared []rebase.Schedule
	for i := range 30 {
		s := minutely(fmt.Sprintf("code-%02d", i))
		s.CatchUp = rebase.CatchUpAll(5)
		declared = append(declared, s)
		s.ID = fmt.Sprintf("set-%02d", i)
		set(r, s)
	}
	firers := make([]*Firer, 20)
	for i := range firers {
		firers[i] = firer(r, declared...)
	}
	require.NoError(t, firers[0].Tend(t.Context()))
	for range 3 {
		r.Exec(`update rebase.schedules set next_slot = date_trunc('minute', now()) - interval '4 minutes', next_run_at = date_trunc('minute', now()) - interval '4 minutes'`)
		var wg sync.WaitGroup
		errs := make([]error, len(firers))
		for i, f := range firers {
			wg.Go(func() { _, errs[i] = f.Duty(t.Context(), time.Now()) })
		}
		wg.Wait()
		for _, err := range errs {
			require.NoError(t, err)
		}
		duty(r, firers[0]) // fires the schedules that were locked
	}
	require.Empty(t, r.Log.Matching("ERROR"))
	require.Empty(t, r.Log.Matching("WARN"))
	slots := harness.Ask[int](r, `select count(*)::int from rebase.schedule_slots`)
	require.GreaterOrEqual(t, slots, 300)
	require.Equal(t, slots, r.Count(`true`), "a job for each slot")
	require.Equal(t, slots, harness.Ask[int](r, `select count(distinct idempotency_key)::int from rebase.jobs`))
	require.Equal(t, slots, harness.Ask[int](r, `select count(*)::int from rebase.jobs j join rebase.schedule_slots k
		on j.idempotency_key = k.schedule_id || '@' || to_char(k.slot at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"') and j.slot = k.slot`))
}

// Whole workers do it as well: they start together, declare the same, and fire what is due.
func TestWorkersThatStartTogetherDeclareAndFireOnce(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	for range 8 {
		w := r.Worker(&rebase.WorkerOptions{PollOnly: true})
		for i := range 10 {
			w.Schedule(minutely(fmt.Sprintf("s%d", i)))
		}
		r.Start(w)
	}
	r.Until(func() bool { return harness.Ask[int](r, `select count(*)::int from rebase.schedules`) == 10 }, "all are declared")
	r.Exec(`update rebase.schedules set next_slot = date_trunc('minute', now()), next_run_at = date_trunc('minute', now())`)
	set(r, rebase.Schedule{ID: "tells", Cron: "0 0 1 1 *", Task: "report"})
	r.Until(func() bool { return r.Count(`true`) >= 10 }, "all have fired")
	require.True(t, harness.Ask[bool](r, `select count(*) = count(distinct idempotency_key) and count(*) = (select count(*) from rebase.schedule_slots) from rebase.jobs`),
		"in one snapshot: a minute may begin here")
	require.Empty(t, r.Log.Matching("ERROR"))
	require.Equal(t, 10, harness.Ask[int](r, `select sum(version)::int from rebase.schedules where declared`), "each was written once")
}

// countedRig returns a rig whose round trips are counted.
func countedRig(t *testing.T) (*harness.Rig, *wire.Counter) {
	sent := new(wire.Counter)
	return newRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = sent })), sent
}

// 1,000 unchanged declarations at a start take a few round trips, write nothing (n_tup_upd doesn't move, nor does
// any row's xmin or xmax) and wait for no lock of another's.
func TestUnchangedDeclarationsWriteNothing(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r, sent := countedRig(t)
	var declared []rebase.Schedule
	for i := range 1000 {
		declared = append(declared, rebase.Schedule{ID: fmt.Sprintf("s%04d", i), Cron: "0 3 * * *", Zone: "Europe/Paris", Task: "report",
			Payload: map[string]any{"n": i, "f": 1.50}, Meta: map[string]string{"a": "b"}, Window: time.Hour, CatchUp: rebase.CatchUpAll(2)})
	}
	require.NoError(t, firer(r, declared...).Tend(t.Context()))
	digest := func() string {
		return harness.Ask[string](r, `select md5(string_agg(s.ctid::text || s.xmin || s.xmax || s::text, '' order by id)) from rebase.schedules s`)
	}
	writes := func() string {
		return harness.Ask[string](r, `select pg_stat_force_next_flush()::text || n_tup_ins || ' ' || n_tup_upd from pg_stat_user_tables where relid = 'rebase.schedules'::regclass`)
	}
	before, written := digest(), writes()
	f := firer(r, declared...)
	sent.Trips.Store(0)
	require.NoError(t, f.Tend(t.Context()))
	require.Less(t, sent.Trips.Load(), int64(20), "round trips")
	require.Equal(t, before, digest(), "no row was written or locked")
	require.Equal(t, written, writes())

	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), `select from rebase.schedules where id = 's0500' for update`)
	require.NoError(t, err)
	require.NoError(t, f.Tend(t.Context()))
	require.True(t, f.Tended())
	require.NoError(t, tx.Rollback(t.Context()))
}

// S: the plans of a poll of 10,000 schedules, of which ten are due: by index, at a cost that is
// that of the ten.
func TestLookAtTenThousandSchedulesCostsWhatIsDue(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	r := newRig(t)
	r.Exec(`alter table rebase.schedules set (autovacuum_enabled = off)`)
	r.Exec(`insert into rebase.schedules (id, task, cron, zone, next_slot, next_run_at, ahead)
		select 's' || to_char(i, 'FM00000'), 'report', '0 * * * *', 'UTC', date_trunc('hour', now(), 'UTC') + i * interval '1 second', date_trunc('hour', now(), 'UTC') + i * interval '1 second' + interval '1 hour', '1 hour'
		from generate_series(1, 10000) i`)
	r.Exec(`update rebase.schedules set next_slot = date_trunc('hour', now(), 'UTC'), next_run_at = date_trunc('hour', now(), 'UTC') where id <= 's00010'`)
	r.Exec(`insert into rebase.schedule_slots (schedule_id, slot) select 's' || i % 100, now() - i * interval '1 hour' from generate_series(1, 50000) i`)
	for _, analysed := range []bool{false, true} {
		if analysed {
			r.Exec(`analyze rebase.schedules, rebase.schedule_slots`)
		}
		slots := `'{s00001,s00002,s00003,s00004,s00005,s00006,s00007,s00008,s00009,s00010}'`
		for name, c := range map[string]struct {
			args    string
			buffers int
		}{
			"dueSQL":        {`'{}', 100, '{}'`, 60},
			"anySlotDueSQL": {`'{}'`, 20},
			"nextFireSQL":   {`'{}'`, 20},
			"pruneSlotsSQL": {``, 20},
			"fireSQL": {fmt.Sprintf(`%s, array_fill(1::bigint, array[10]), array_fill(date_trunc('hour', now(), 'UTC'), array[10]),
				array_fill(date_trunc('hour', now(), 'UTC') + interval '1 hour', array[10]), array_fill(0::bigint, array[10]), array_fill(date_trunc('hour', now(), 'UTC'), array[10]),
				%s, array_fill(date_trunc('hour', now(), 'UTC'), array[10]), 2`, slots, slots), 700},
		} {
			plan := explainSchedules(t, r, name, c.args)
			plan.Walk(func(n *harness.PlanNode) {
				require.NotContains(t, n.Type, "Seq Scan", plan.Text(0))
				require.False(t, n.Index == "schedules_pkey" && n.Cond == "", "reads the whole table\n%s", plan.Text(0))
			})
			require.LessOrEqual(t, plan.Hit+plan.Read, c.buffers, "%s, analysed %v\n%s", name, analysed, plan.Text(0))
			t.Logf("%s, analysed %v: %d buffers, %.2f ms", name, analysed, plan.Hit+plan.Read, plan.Time)
		}
	}
	require.Contains(t, explainSchedules(t, r, "dueSQL", `'{}', 100, '{}'`).Text(0), "schedules_next")
}

func TestNoOverlapFindsTheJobOfTheLastSlotWithoutReadingTheBacklog(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Exec(`alter table rebase.jobs set (autovacuum_enabled = off)`)
	r.Exec(`insert into rebase.jobs (task, idempotency_key, key_hash)
		select 'report', i, substring(sha256(i::text::bytea) from 1 for 16) from generate_series(1, 5000) i`)
	r.Exec(`insert into rebase.schedules (id, task, cron, zone, no_overlap, last_slot, next_slot, next_run_at)
		values ('s', 'report', '@daily', 'UTC', true, '2020-01-01Z', '2020-01-02Z', '2020-01-02Z')`)
	for _, analysed := range []bool{false, true} {
		if analysed {
			r.Exec(`analyze rebase.jobs`)
		}
		plan := explainSchedules(t, r, "fireSQL", `'{s}', '{1}', '{2020-01-02Z}', '{2020-01-03Z}', '{0}', '{2020-01-02Z}', '{s}', '{2020-01-02Z}', 2`)
		byKey := false
		plan.Walk(func(n *harness.PlanNode) {
			byKey = byKey || n.Index == "jobs_key" && strings.Contains(n.Cond, "key_hash")
		})
		require.True(t, byKey, plan.Text(0))
	}
}

// explainSchedules runs a statement as a worker does, and takes it back.
func explainSchedules(t *testing.T, r *harness.Rig, name, args string) *harness.PlanNode {
	t.Helper()
	conn, err := pgx.ConnectConfig(t.Context(), r.Pool.Config().ConnConfig)
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close(t.Context())) }()
	_, err = conn.Exec(t.Context(), "prepare p as "+schedules.Statements[name])
	require.NoError(t, err)
	return (&harness.Planner{Conn: conn}).Explain(t, "p", args)
}

// The whole duty, with 10,000 schedules of the code's own: the jobs are those that are due, and
// a poll that finds nothing neither writes the declarations again nor compares each row with each id.
func TestTenThousandDeclaredSchedules(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r, sent := countedRig(t)
	var declared []rebase.Schedule
	for i := range 10_000 {
		declared = append(declared, rebase.Schedule{ID: fmt.Sprintf("tenant/%05d", i), Cron: "0 0 1 1 *", Task: "report"})
	}
	f := firer(r, declared...)
	start := time.Now()
	duty(r, f)
	t.Logf("declared in %v", time.Since(start))
	r.Exec(`update rebase.schedules set next_slot = date_trunc('year', now(), 'UTC'), next_run_at = date_trunc('year', now(), 'UTC') where id < 'tenant/00500'`)
	start = time.Now()
	for range 6 {
		duty(r, f)
	}
	t.Logf("500 fired, in 6 looks: %v", time.Since(start))
	require.Equal(t, 500, r.Count(`true`))
	var trips []int64
	for range 2 { // the declarations are written once a minute, which can be in one of these polls
		sent.Trips.Store(0)
		duty(r, f)
		trips = append(trips, sent.Trips.Load())
	}
	require.EqualValues(t, 1, slices.Min(trips), "round trips")
	tx := r.Begin(pgx.TxOptions{})
	_, err := tx.Exec(t.Context(), `set local plan_cache_mode = force_generic_plan; prepare next_fire as `+schedules.Statements["nextFireSQL"])
	require.NoError(t, err)
	var plan string
	require.NoError(t, tx.QueryRow(t.Context(), `explain (format json) execute next_fire('{}')`).Scan(&plan))
	require.Contains(t, plan, "hashed SubPlan")
	_, err = json.Marshal(state(r, "tenant/09999"))
	require.NoError(t, err)
}

// Each query sends all declared ids, so the number of queries must not grow with them.
func TestTenQueriesFireAllDeclaredSchedules(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	var declared []rebase.Schedule
	for i := range 1200 {
		declared = append(declared, rebase.Schedule{ID: fmt.Sprint(i), Cron: "@yearly", Task: "report"})
	}
	f := firer(r, declared...)
	duty(r, f)
	r.Exec(`update rebase.schedules set next_slot = date_trunc('year', now(), 'UTC'), next_run_at = date_trunc('year', now(), 'UTC')`)
	for range 10 {
		duty(r, f)
	}
	require.Equal(t, len(declared), r.Count(`true`))
}
