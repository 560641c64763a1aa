package repository_test

// These tests check the expressions and run the recipes of docs/guides/schedules.md.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/cron"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

const schedulesPage = "docs/guides/schedules.md"

// slotsFrom is the time after which the page lists slots.
var slotsFrom = time.Date(2027, time.January, 1, 12, 0, 0, 0, time.UTC)

// firstSlots returns the first n slots of an expression after slotsFrom, in the zone.
func firstSlots(t *testing.T, expression string, zone *time.Location, n int) (slots []time.Time) {
	t.Helper()
	parsed, err := cron.Parse(expression)
	require.NoError(t, err)
	slot := slotsFrom
	for range n {
		slot = parsed.Next(slot, zone)
		slots = append(slots, slot.In(zone))
	}
	return slots
}

func berlin(t *testing.T) *time.Location {
	t.Helper()
	zone, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, err)
	return zone
}

// requireScheduleRecipe requires that the page shows a function of this file.
func requireScheduleRecipe(t *testing.T, name string) {
	t.Helper()
	source, err := os.ReadFile("internal/test/docs/repository/docs_schedules_test.go")
	require.NoError(t, err)
	recipe := regexp.MustCompile(`(?s)\nfunc ` + name + `\(.*?\n}\n`).Find(source)
	require.NotEmpty(t, recipe)
	require.Contains(t, documents(t)[schedulesPage], string(recipe))
}

func TestEachDocumentedExpressionHasTheDocumentedSlots(t *testing.T) {
	inRoot(t)
	t.Parallel()
	page := documents(t)[schedulesPage]
	expression := regexp.MustCompile("[`\"]([0-9*][0-9*/,-]*(?: [0-9A-Z*/,-]+){4})[`\"]")
	listed := map[string]bool{}
	for line := range strings.Lines(page) {
		cells := tableCells(line)
		if len(cells) != 3 || !expression.MatchString(cells[0]) {
			continue
		}
		text := strings.Trim(cells[0], "`")
		var slots []string
		for _, slot := range firstSlots(t, text, time.UTC, 3) {
			slots = append(slots, slot.Format("Mon 2 Jan 15:04"))
		}
		require.Equal(t, strings.Join(slots, ", "), cells[2], text)
		listed[text] = true
	}
	require.NotEmpty(t, listed)
	for _, m := range expression.FindAllStringSubmatch(page, -1) {
		require.True(t, listed[m[1]] || m[1] == "* * * * *", "no table has the slots of %s", m[1])
	}
}

// Dates fall on the same days of the week again after 28 years.
func TestTheDocumentedExpressionsForAWeekOfTheMonthFireOnceInEachMonth(t *testing.T) {
	t.Parallel()
	for expression, want := range map[string]struct {
		day  time.Weekday
		week int
	}{
		"0 10 1-7 * */7":      {time.Sunday, 1},
		"0 10 8-14 * */7":     {time.Sunday, 2},
		"0 10 */31,1-7 * MON": {time.Monday, 1},
	} {
		for i, slot := range firstSlots(t, expression, berlin(t), 28*12) {
			require.Equal(t, time.Month(i%12+1), slot.Month(), expression)
			require.Equal(t, want.day, slot.Weekday(), expression)
			require.Equal(t, want.week, (slot.Day()+6)/7, expression)
		}
	}
}

// The guides for moving replace */2 by 1-31/2, so that a day must match only one field.
func TestTheDocumentedRangeOfOddDatesAlsoFiresOnEachMonday(t *testing.T) {
	t.Parallel()
	var days []int
	for _, slot := range firstSlots(t, "0 6 1-31/2 * 1", time.UTC, 4) {
		days = append(days, slot.Day())
	}
	require.Equal(t, []int{3, 4, 5, 7}, days)
}

func isLastDay(slot time.Time) bool {
	return slot.AddDate(0, 0, 1).Day() == 1
}

func TestTheDocumentedRecipeSelectsTheLastDayOfEachMonth(t *testing.T) {
	inRoot(t)
	t.Parallel()
	requireScheduleRecipe(t, "isLastDay")
	zone := berlin(t)
	month := time.January
	for _, slot := range firstSlots(t, "0 18 28-31 * *", zone, 200) {
		if isLastDay(slot) {
			month++
			require.Equal(t, time.Date(2027, month, 0, 18, 0, 0, 0, zone), slot) // day 0 is the last of the month before
		}
	}
	require.Greater(t, int(month), 4*12, "the slots include a leap year")
}

type DigestPlan struct {
	ID                   int64
	Customer, Cron, Zone string
	EndsAt               *time.Time
}

func saveDigest(ctx context.Context, queue *rebase.Queue, tx pgx.Tx, d DigestPlan) error {
	_, err := tx.Exec(ctx, `insert into digests (id, customer, ends_at) values ($1, $2, $3)
		on conflict (id) do update set ends_at = excluded.ends_at`, d.ID, d.Customer, d.EndsAt)
	if err != nil {
		return err
	}
	return queue.SetScheduleTx(ctx, tx, rebase.Schedule{
		ID:      fmt.Sprint("digest-", d.ID),
		Cron:    d.Cron,
		Zone:    d.Zone,
		Window:  30 * time.Minute,
		Task:    "send-digest",
		Payload: d.ID,
		Meta:    map[string]string{"tenant": d.Customer},
	})
}

func isWanted(ctx context.Context, queue *rebase.Queue, pool *pgxpool.Pool, job *rebase.Job, id int64) (wanted bool, err error) {
	const query = `select exists (select from digests where id = $1 and (ends_at is null or ends_at > $2))`
	tx, err := pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return false, err
	}
	defer tx.Rollback(ctx)
	if err := tx.QueryRow(ctx, query, id, job.CreatedAt).Scan(&wanted); err != nil || wanted {
		return wanted, err
	}
	if err := queue.DeleteScheduleTx(ctx, tx, fmt.Sprint("digest-", id)); err != nil && !errors.Is(err, rebase.ErrNotFound) {
		return false, err
	}
	// The customer may have saved the digest again. The rollback then keeps its schedule.
	if err := tx.QueryRow(ctx, query, id, job.CreatedAt).Scan(&wanted); err != nil || wanted {
		return wanted, err
	}
	return false, tx.Commit(ctx)
}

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

// isWanted makes the check for a job of FireSchedule, which has no slot.
func (r digests) isWanted(id int64) bool {
	wanted, err := isWanted(r.T.Context(), r.Q, r.Pool, &rebase.Job{CreatedAt: time.Now()}, id)
	assert.NoError(r.T, err)
	return wanted
}

func TestTheDocumentedHandlerDoesNotWaitForACustomerWhoSavesTheDigest(t *testing.T) {
	t.Parallel()
	r := newDigests(t)
	d := DigestPlan{ID: 1, Customer: "ada", Cron: "@yearly"}
	require.NoError(t, r.save(d))
	require.NoError(t, saveDigest(t.Context(), r.Q, r.Begin(pgx.TxOptions{}), d))
	wanted := make(chan bool, 1)
	go func() { wanted <- r.isWanted(1) }()
	require.True(t, harness.Await(t, wanted))
}

func TestTheDocumentedHandlerKeepsTheScheduleOfARowThatIsCreatedAgain(t *testing.T) {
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

func TestTheDocumentedHandlerDeletesTheScheduleOfAnEndedOrDeletedRow(t *testing.T) {
	inRoot(t)
	t.Parallel()
	requireScheduleRecipe(t, "isWanted")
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

func TestTheDocumentedSchedulesOfCustomersAreSpreadOverTheirWindow(t *testing.T) {
	inRoot(t)
	t.Parallel()
	requireScheduleRecipe(t, "saveDigest")
	r := newDigests(t)
	const customers = 5
	for n := range 2 * customers { // the second call changes the schedule
		require.NoError(t, r.save(DigestPlan{ID: int64(n % customers), Customer: "ada", Cron: "0 9 ? * MON", Zone: "Europe/Berlin"}))
	}
	times := map[string]bool{}
	for s, err := range r.Q.Schedules(t.Context()) {
		require.NoError(t, err)
		at := s.NextRunAt.In(berlin(t)).Format("Mon 15:04:05")
		require.Regexp(t, `^Mon 09:[0-2]`, at)
		times[at] = true
	}
	require.Len(t, times, customers)

	var invalid *rebase.ScheduleError
	require.ErrorAs(t, r.save(DigestPlan{ID: 7, Customer: "ada", Cron: "@daily", Zone: "Europe/Nowhere"}), &invalid)
	require.Equal(t, "zone", invalid.Field)
	require.Equal(t, customers, harness.Ask[int](r.Rig, `select count(*) from digests`), "no row is without its schedule")
}
