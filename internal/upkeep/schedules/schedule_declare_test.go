package schedules_test

// A declaration that can't be written is tried again, and keeps no other from being written.

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// written are the ids in the table of those schedules whose task is report.
func written(r *harness.Rig) []string {
	return harness.Ask[[]string](r, `select coalesce(array_agg(id order by id), '{}') from rebase.schedules where task = 'report'`)
}

// "the others go on": even when another session has locked one.
func TestALockedScheduleKeepsNoOtherFromBeingDeclared(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "b", Cron: "@daily", Task: "old"})
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), `select from rebase.schedules where id = 'b' for update`)
	require.NoError(t, err)
	f := firer(r, minutely("a"), minutely("b"), minutely("c"))
	require.NoError(t, f.Appear(t.Context()))
	require.NoError(t, f.Tend(t.Context()))
	require.Equal(t, []string{"a", "c"}, written(r))
	require.False(t, f.Tended())
	require.NoError(t, tx.Rollback(t.Context()))

	_, err = f.Duty(t.Context(), time.Now().Add(3*time.Second)) // long before the next minute
	require.NoError(t, err)
	require.True(t, f.Tended())
	require.Equal(t, []string{"a", "b", "c"}, written(r))
}

// The same for one that the database refuses, which is logged, and for one that is repaired
// alongside it.
func TestARefusedDeclarationKeepsNoOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	r.Exec(`alter table rebase.schedules add constraint mine check (id <> 's150' or task <> 'report')`)
	set(r, rebase.Schedule{ID: "z", Cron: "@daily", Task: "old"})
	r.Exec(`update rebase.schedules set error = 'broken'`)
	var declared []rebase.Schedule
	for i := range 250 {
		declared = append(declared, minutely(fmt.Sprintf("s%03d", i)))
	}
	f := firer(r, declared...)
	f.AsRun()
	require.NoError(t, f.Appear(t.Context()))
	wait, err := f.Duty(t.Context(), time.Now())
	require.NoError(t, err)
	require.LessOrEqual(t, wait, 2*time.Second)
	require.Len(t, written(r), 249)
	require.False(t, f.Tended())
	require.Len(t, r.Log.Matching("ERROR", "mine"), 1)
	require.Empty(t, state(r, "z").Error)
	r.Exec(`alter table rebase.schedules drop constraint mine`)
	_, err = f.Duty(t.Context(), time.Now().Add(3*time.Second))
	require.NoError(t, err)
	require.Len(t, written(r), 250)
}

// The same when the refusal takes longer than declarations may take in a turn.
func TestASlowRefusalOfADeclarationKeepsNoOther(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := newRig(t)
	r.Exec(`create function slow() returns trigger language plpgsql as $$ begin
		if new.id = 'c' then perform pg_catalog.pg_sleep(0.5); raise exception 'no'; end if; return new; end $$`)
	r.Exec(`create trigger slow before insert on rebase.schedules for each row execute function slow()`)
	w := r.Worker(&harness.ShortLease)
	w.Register("report", harness.Succeed, nil)
	for _, id := range []string{"a", "b", "c"} {
		w.Schedule(minutely(id))
	}
	r.Start(w)
	r.Until(func() bool { return len(written(r)) == 2 }, "a and b are written")
}
