package patterns_test

// The recipes of example_digest_test.go.

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// digests has the tables of the recipes.
type digests struct{ *harness.Rig }

func newDigests(t *testing.T) digests {
	r := harness.NewRig(t)
	r.Exec(`create table customers (id text primary key); insert into customers values ('ada'), ('bob');
		create table digests (id bigint primary key, customer text references customers on delete cascade, ends_at timestamptz)`)
	return digests{r}
}

func (r digests) save(d DigestPlan) error {
	return pgx.BeginFunc(r.T.Context(), r.Pool, func(tx pgx.Tx) error { return saveDigest(r.T.Context(), r.Q, tx, d) })
}

// isWanted makes the check for a job that was made just now.
func (r digests) isWanted(id int64) bool {
	wanted, err := isWanted(r.T.Context(), r.Q, r.Pool, &rebase.Job{CreatedAt: time.Now()}, id)
	assert.NoError(r.T, err)
	return wanted
}

func TestTheHandlerDoesNotWaitForACustomerWhoSavesTheDigest(t *testing.T) {
	t.Parallel()
	r := newDigests(t)
	d := DigestPlan{ID: 1, Customer: "ada", Cron: "@yearly"}
	require.NoError(t, r.save(d))
	require.NoError(t, saveDigest(t.Context(), r.Q, r.Begin(pgx.TxOptions{}), d))
	wanted := make(chan bool, 1)
	go func() { wanted <- r.isWanted(1) }()
	require.True(t, harness.Await(t, wanted))
}

func TestTheHandlerKeepsTheScheduleOfARowThatIsCreatedAgain(t *testing.T) {
	t.Parallel()
	for _, expression := range []string{"@yearly", "@monthly"} {
		r := newDigests(t)
		require.NoError(t, r.save(DigestPlan{ID: 1, Customer: "ada", Cron: "@yearly"}))
		r.Exec(`delete from digests`)
		tx := r.Begin(pgx.TxOptions{})
		require.NoError(t, saveDigest(t.Context(), r.Q, tx, DigestPlan{ID: 1, Customer: "ada", Cron: expression}))
		wanted := make(chan bool, 1)
		go func() { wanted <- r.isWanted(1) }()
		r.LockWaits(1)
		require.NoError(t, tx.Commit(t.Context()))
		require.True(t, harness.Await(t, wanted))
		require.Equal(t, []string{expression}, harness.List[string](r.Rig, `select cron from rebase.schedules`))
	}
}

func TestTheHandlerDeletesTheScheduleOfAnEndedOrDeletedRow(t *testing.T) {
	t.Parallel()
	r := newDigests(t)
	for id, d := range []DigestPlan{{Customer: "ada"}, {Customer: "ada", EndsAt: new(time.Now().Add(time.Hour))}, {Customer: "ada", EndsAt: new(time.Now().Add(-time.Hour))}, {Customer: "bob"}} {
		d.ID = int64(id)
		d.Cron = "@yearly"
		require.NoError(t, r.save(d))
	}
	r.Exec(`delete from customers where id = 'bob'`)
	for id, want := range []bool{true, true, false, false} {
		for range 2 {
			require.Equal(t, want, r.isWanted(int64(id)), id)
		}
	}
	require.Equal(t, []string{"digest-0", "digest-1"}, harness.List[string](r.Rig, `select id from rebase.schedules order by id`))
}

func TestTheSchedulesOfCustomersAreSpreadOverTheirWindow(t *testing.T) {
	t.Parallel()
	r := newDigests(t)
	const customers = 5
	for n := range 2 * customers { // the second call changes the schedule
		require.NoError(t, r.save(DigestPlan{ID: int64(n % customers), Customer: "ada", Cron: "0 9 ? * MON", Zone: "Europe/Berlin"}))
	}
	berlin, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, err)
	times := map[string]bool{}
	for s, err := range r.Q.Schedules(t.Context()) {
		require.NoError(t, err)
		at := s.NextRunAt.In(berlin).Format("Mon 15:04:05")
		require.Regexp(t, `^Mon 09:[0-2]`, at)
		times[at] = true
	}
	require.Len(t, times, customers)

	var invalid *rebase.ScheduleError
	require.ErrorAs(t, r.save(DigestPlan{ID: 7, Customer: "ada", Cron: "@daily", Zone: "Europe/Nowhere"}), &invalid)
	require.Equal(t, "zone", invalid.Field)
	require.Equal(t, customers, harness.Ask[int](r.Rig, `select count(*) from digests`), "no row is without its schedule")
}
