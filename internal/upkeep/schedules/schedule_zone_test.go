package schedules_test

// A zone does not move the slots of an interval, so the author of a long one expects other times than it has.

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func declaring(r *harness.Rig, s rebase.Schedule) *rebase.Worker {
	w := r.Worker(nil)
	w.Schedule(s)
	return w
}

func TestANewLongIntervalWithAZoneIsRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := rebase.Schedule{ID: "s", Every: 24 * time.Hour, Zone: "Australia/Brisbane", Task: "t"}
	requireRefused(t, r.Q.SetSchedule(t.Context(), s), "zone", "use Cron")
	requireRefused(t, refusal(r, declaring(r, s)), "zone", "use Cron")
	tx := r.Begin(pgx.TxOptions{})
	requireRefused(t, r.Q.SetScheduleTx(t.Context(), tx, s), "zone", "use Cron")
	require.NoError(t, tx.Commit(t.Context()))
	require.Zero(t, harness.Ask[int](r, `select count(*)::int from rebase.schedules`))

	set(r, rebase.Schedule{ID: "s", Every: 24 * time.Hour, Zone: "UTC", Task: "t"})
	requireRefused(t, r.Q.SetSchedule(t.Context(), s), "zone", "use Cron")
}

func TestAShortIntervalWithAZoneHasLocalSlots(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "s", Every: time.Hour, Zone: "Australia/Brisbane", Task: "t"})
	shift(r, time.Hour)
	r.Fired()
	require.Equal(t, "Australia/Brisbane", onlyJob(r).Slot.Location().String())
	require.Empty(t, r.Log.Matching("WARN", "Zone"))
}

func TestAStoredLongIntervalWithAZoneKeepsFiring(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := rebase.Schedule{ID: "s", Every: 24 * time.Hour, Task: "t"}
	set(r, s)
	s.Zone = "Australia/Brisbane"
	r.Exec(`update rebase.schedules set zone = $1`, s.Zone)
	s.Payload = 7
	set(r, s)
	shift(r, 24*time.Hour)
	require.NoError(t, once(r, declaring(r, s)))
	require.Equal(t, s.Zone, onlyJob(r).Slot.Location().String())

	another := s
	another.ID = "another"
	requireRefused(t, r.Q.SetSchedule(t.Context(), another), "zone", "use Cron")
	s.Every = 48 * time.Hour
	requireRefused(t, once(r, declaring(r, s)), "zone", "use Cron")
}
