package listing_test

// Listing many jobs, page by page: every field of a filter, in every walk; the end, a
// limit and a break; and no connection held while the caller thinks.

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func hour(n int) time.Time { return time.Date(2026, 1, 1, n, 0, 0, 0, time.UTC) }

// Every field, alone and with others.
func TestJobsSelectsByEveryFieldOfAFilter(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.FillStates()
	all := []int64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}
	for _, c := range []struct {
		f    rebase.Filter
		want []int64
	}{
		{rebase.Filter{}, all},
		{rebase.Filter{Status: rebase.StatusPending}, []int64{1, 6}}, // 6 was reaped once
		{rebase.Filter{Status: rebase.StatusRunning}, []int64{2, 7}},
		{rebase.Filter{Status: rebase.StatusSucceeded}, []int64{3, 8}},
		{rebase.Filter{Status: rebase.StatusFailed}, []int64{4, 9}},
		{rebase.Filter{Status: rebase.StatusCancelled}, []int64{5, 10}},
		{rebase.Filter{Task: "task2"}, all[5:]},
		{rebase.Filter{Lane: "lane1"}, all[:5]},
		{rebase.Filter{IdempotencyKey: "key4"}, []int64{4, 9}},
		{rebase.Filter{ErrorContains: "ror 4"}, []int64{4, 9}},
		{rebase.Filter{ErrorContains: "error 4"}, []int64{}}, // the case counts
		{rebase.Filter{ErrorContains: "%"}, []int64{}},       // nothing is a wildcard
		{rebase.Filter{Meta: map[string]string{"n": "3"}}, []int64{3, 8}},
		{rebase.Filter{Meta: map[string]string{"n": "3", "t": "2"}}, []int64{8}},
		{rebase.Filter{Meta: map[string]string{}}, all},
		{rebase.Filter{CreatedAfter: hour(4), CreatedBefore: hour(7)}, []int64{4, 5, 6}}, // from, until
		{rebase.Filter{FinishedAfter: hour(4), FinishedBefore: hour(9)}, []int64{4, 5, 8}},
		{rebase.Filter{FinishedAfter: hour(9)}, []int64{9, 10}},
		{rebase.Filter{FinishedBefore: hour(5).In(time.FixedZone("", 3600))}, []int64{3, 4}},
		{rebase.Filter{Status: rebase.StatusPending, FinishedAfter: hour(1)}, []int64{}},
		{rebase.Filter{IDs: rebase.IDs(9, 1, 9, 70)}, []int64{1, 9}},
		{rebase.Filter{IDs: rebase.IDs(9, 1), Status: rebase.StatusPending}, []int64{1}},
		{rebase.Filter{IDs: rebase.IDs()}, []int64{}},
		{rebase.Filter{Status: rebase.StatusFailed, Task: "task1", Lane: "lane1", IdempotencyKey: "key4", ErrorContains: "4",
			Meta: map[string]string{"n": "4"}, CreatedAfter: hour(4), CreatedBefore: hour(5), FinishedAfter: hour(4), FinishedBefore: hour(5)}, []int64{4}},
		{rebase.Filter{Limit: 3}, []int64{1, 2, 3}},
		{rebase.Filter{Status: rebase.StatusPending, Limit: 1}, []int64{1}}, // of two walks
		{rebase.Filter{Status: rebase.StatusPending, Limit: 2}, []int64{1, 6}},
		{rebase.Filter{Limit: 100}, all},
	} {
		require.ElementsMatch(t, c.want, d.Listed(c.f), "%+v", c.f)
		requireCountOfListing(d, c.f)
		if c.f.Limit == 0 && c.f.Status != rebase.StatusRunning { // no claim has the running jobs of this test
			c.f.Newest = true
			require.ElementsMatch(t, c.want, d.Listed(c.f), "%+v", c.f)
		}
	}
}

// A filter with an invalid value is an error that names the field and the value.
func TestJobsRefusesWhatNoFilterCanMean(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for text, f := range map[string]rebase.Filter{
		`unknown status "dead"`: {Status: "dead"},
		"Task":                  {Task: "a\x00"},
		"Lane":                  {Lane: "\xff"},
		"IdempotencyKey":        {IdempotencyKey: "\x00"},
		"ErrorContains":         {ErrorContains: "\x00"},
		"Meta":                  {Meta: map[string]string{"a": "\x00"}},
	} {
		n := 0
		for job, err := range d.Q.Jobs(t.Context(), f) {
			require.Nil(t, job)
			require.ErrorContains(t, err, text)
			n++
		}
		require.Equal(t, 1, n)
		_, err := d.Q.Redrive(t.Context(), f, 0)
		require.Error(t, err)
	}
}

// Over a thousand rows, many of them of one instant, each once and in order.
func TestJobsPagesThroughAThousandRows(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	d.Exec(`insert into rebase.jobs (task, lane, run_at, crashes, status, dead, finished_at)
		select 't' || i % 3, 'l' || i % 2, '2026-01-01Z'::timestamptz + (i / 500) * interval '1 s', i % 2, v, v = 'failed',
			case when v <> 'pending' then '2026-01-01Z'::timestamptz + (i / 500) * interval '1 s' end
		from generate_series(1, 1100) i, unnest(array['pending', 'failed', 'succeeded']) v`)
	for order, f := range map[string]rebase.Filter{
		`id`:                                   {},
		`crashes <> 0, task, lane, run_at, id`: {Status: rebase.StatusPending},
		`status, finished_at, id`:              {Status: rebase.StatusFailed},
		`finished_at, id`:                      {Status: rebase.StatusSucceeded},
		`dead, finished_at, id`:                {FinishedAfter: hour(0)},
		`id desc`:                              {Newest: true},
		`id desc, status`:                      {Newest: true, Status: rebase.StatusPending},
		`status, finished_at desc, id desc`:    {Newest: true, Status: rebase.StatusFailed},
		`finished_at desc, id desc`:            {Newest: true, Status: rebase.StatusSucceeded},
		`finished_at desc, id desc, status`:    {Newest: true, FinishedAfter: hour(0)},
	} {
		want := harness.List[int64](d, `select id from rebase.jobs where $1 in ('', status) and (not $2 or finished_at is not null) order by `+order, f.Status, !f.FinishedAfter.IsZero())
		require.Equal(t, want, d.Listed(f), order)
		f.Limit = 450
		require.Equal(t, want[:450], d.Listed(f), order)
		f.Limit = 333
		for got := []int64{}; len(got) < len(want); {
			for job, err := range d.Q.Jobs(t.Context(), f) {
				require.NoError(t, err)
				got, f.Cursor = append(got, job.ID), job.Cursor()
			}
			require.Equal(t, want[:len(got)], got, "%s, continued with cursors", order)
		}
		require.Empty(t, d.Listed(f), order)
	}
}

// A cursor that belongs to no listing of the filter is an error that names the field and the value.
func TestJobsRejectsACursorOfAnotherListing(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	id := d.Offer("t", nil).ID
	cursor := ""
	for job, err := range d.Q.Jobs(t.Context(), rebase.Filter{}) {
		require.NoError(t, err)
		cursor = job.Cursor()
	}
	job, err := d.Q.Job(t.Context(), id)
	require.NoError(t, err)
	require.Empty(t, job.Cursor(), "no listing returned it")
	for _, f := range []rebase.Filter{
		{Cursor: cursor, Newest: true}, {Cursor: cursor, Status: rebase.StatusFailed}, {Cursor: "7"}, {Cursor: "\x00"}, {Cursor: "e30"}, {Cursor: "bnVsbA"},
		{Cursor: base64.RawURLEncoding.EncodeToString([]byte(`{"w":"u","k":"\u0000"}`)), Status: rebase.StatusPending},
	} {
		for job, err := range d.Q.Jobs(t.Context(), f) {
			require.Nil(t, job)
			invalid, ok := errors.AsType[*rebase.PayloadError](err)
			require.True(t, ok, "%v", err)
			require.Equal(t, "Cursor", invalid.Field)
			require.Contains(t, invalid.Reason, strings.Trim(f.Cursor, "\x00"))
		}
	}
}

// The children are older than a whole page of other pending jobs.
func TestNewestListsAllPendingChildrenOfAParent(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	made, err := r.Q.Enqueue(t.Context(), "report", 1, harness.Above(slices.Repeat([]rebase.Item{{Task: "part"}}, 3)...))
	require.NoError(t, err)
	r.EnqueueMany("other", 300, nil)
	for _, newest := range []bool{false, true} {
		ids := harness.NewRigOn(t, r.Pool).Listed(rebase.Filter{Parent: made.ID, Status: rebase.StatusPending, Newest: newest})
		require.Len(t, ids, 3, "newest: %v", newest)
	}
}

// With a pool of one connection the queue can be used inside the loop, and a break leaves
// nothing open.
func TestJobsHoldsNoConnectionBetweenPages(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	d := harness.NewRigOn(t, pool)
	d.Exec(`insert into rebase.jobs (task) select 't' from generate_series(1, 450)`)
	n := 0
	for job, err := range d.Q.Jobs(t.Context(), rebase.Filter{Status: rebase.StatusPending}) {
		require.NoError(t, err)
		require.Zero(t, pool.Stat().AcquiredConns())
		require.NoError(t, d.Q.Delete(t.Context(), job.ID))
		if n++; n == 250 {
			break
		}
	}
	require.Equal(t, 250, n)
	require.Equal(t, 200, d.Jobs())
	require.Zero(t, pool.Stat().AcquiredConns())
}

// An error ends the listing, and comes once.
func TestJobsEndsWithTheFirstError(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.Exec(`insert into rebase.jobs (task) select 't' from generate_series(1, 450)`)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var all []error
	for _, err := range d.Q.Jobs(ctx, rebase.Filter{}) {
		if all = append(all, err); len(all) == 10 {
			cancel()
		}
	}
	require.Len(t, all, 201, "a page of 200, and the error")
	require.True(t, errors.Is(all[200], context.Canceled), fmt.Sprint(all[200]))
	require.False(t, slices.ContainsFunc(all[:200], func(err error) bool { return err != nil }))
}

// A page is read from an index, in its order, also on a table of which nothing is known yet.
func TestAListingReadsLittleMoreThanItShows(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	for _, f := range []rebase.Filter{
		{}, {Status: rebase.StatusPending}, {Status: rebase.StatusSucceeded}, {Status: rebase.StatusFailed}, {FinishedAfter: hour(0)},
		{Status: rebase.StatusPending, Task: "t1"},
		{Newest: true}, {Newest: true, Status: rebase.StatusPending}, {Newest: true, Status: rebase.StatusSucceeded},
		{Newest: true, Status: rebase.StatusFailed}, {Newest: true, FinishedAfter: hour(0)},
	} {
		f.Limit = 50
		t.Run(fmt.Sprintf("%s %v %v", f.Status, f.Newest, f.FinishedAfter.IsZero()), func(t *testing.T) {
			d := harness.NewRig(t)
			d.Exec(`alter table rebase.jobs set (autovacuum_enabled = off)`)
			d.Exec(`insert into rebase.jobs (task, status, dead, run_at, finished_at)
				select 't' || i % 3, v, v = 'failed', now() - i * interval '1 s', case when v <> 'pending' then now() - i * interval '1 s' end
				from generate_series(1, 10000) i, unnest(array['pending', 'failed', 'succeeded']) v`)
			d.Pool.Reset() // a backend that ends reports what it has read
			read := func() int {
				return harness.Ask[int](d, `select coalesce(sum(idx_tup_read), 0)::int from pg_stat_user_indexes where schemaname = 'rebase' and relname = 'jobs'`)
			}
			before := read()
			require.Len(t, d.Listed(f), 50)
			d.Pool.Reset()
			require.Eventually(t, func() bool { return read()-before >= 50 }, harness.Patience, 10*time.Millisecond)
			if most := 500; f.Newest && f.Status == rebase.StatusPending {
				require.Less(t, read()-before, 10_000+most, "all pending jobs, and no history")
			} else {
				require.Less(t, read()-before, most)
			}
		})
	}
}

// No index has the keys of finished jobs. The search examines them part by part. If its context ends, the error comes with the
// last job that was examined, from which another search continues.
func TestASearchThatEndsEarlyCanBeContinued(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	d.Exec(`insert into rebase.jobs (task, status, finished_at, created_at, idempotency_key, key_hash)
		select 't', 'succeeded', now() - i * interval '1 s', now() - i * interval '1 s', 'k' || i, substring(sha256(convert_to('k' || i, 'UTF8')) from 1 for 16)
		from generate_series(1, 12000) i`)
	d.Exec(`update rebase.jobs set last_error = 'rare' where id in (3, 11998)`)
	for _, f := range []rebase.Filter{
		{ErrorContains: "rare"},
		{ErrorContains: "rare", Newest: true},
		{ErrorContains: "rare", Status: rebase.StatusSucceeded},
		{ErrorContains: "rare", Status: rebase.StatusSucceeded, Newest: true},
		{ErrorContains: "rare", FinishedAfter: hour(0), Newest: true},
	} {
		require.Len(t, d.Listed(f), 2)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var found []int64
		var last *rebase.Job
		for job, err := range d.Q.Jobs(ctx, f) {
			if err != nil {
				require.ErrorIs(t, err, context.Canceled)
				last = job
				break
			}
			found = append(found, job.ID)
			cancel()
		}
		require.Len(t, found, 1)
		require.NotNil(t, last, "the last job that was examined")
		require.NotEqual(t, found[0], last.ID)
		f.Cursor = last.Cursor()
		require.ElementsMatch(t, []int64{3, 11998}, append(found, d.Listed(f)...))
	}
	require.Equal(t, []int64{42}, d.Listed(rebase.Filter{IdempotencyKey: "k42", Newest: true}))
}

// A search by creation time does not read the whole history.
func TestASearchEndsWhereTheTimeOfCreationDoes(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	d := harness.NewRig(t)
	d.Exec(`insert into rebase.jobs (task, created_at) select 't', now() - (20000 - i) * interval '1 minute' from generate_series(1, 20000) i`)
	d.Pool.Reset()
	read := func() int {
		return harness.Ask[int](d, `select coalesce(sum(idx_tup_read), 0)::int from pg_stat_user_indexes where schemaname = 'rebase' and relname = 'jobs'`)
	}
	before := read()
	require.Len(t, d.Listed(rebase.Filter{CreatedAfter: time.Now().Add(-10 * time.Minute), Newest: true}), 10)
	d.Pool.Reset()
	require.Eventually(t, func() bool { return read()-before >= 10 }, harness.Patience, 10*time.Millisecond)
	require.Less(t, read()-before, 10_000)
}

// A slot whose zone this host doesn't know is shown in UTC, and hides no other job.
func TestAJobOfAnUnknownZoneCanBeLookedAt(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	var ids []int64
	for range 3 {
		ids = append(ids, d.Offer("t", nil).ID)
		d.Ended(ids[len(ids)-1], rebase.StatusFailed)
	}
	d.Exec(`update rebase.jobs set slot = '2026-03-01 12:00Z', slot_zone = 'Europe/Newtown' where id = $1`, ids[1])
	j, err := d.Q.Job(t.Context(), ids[1])
	require.NoError(t, err)
	require.Equal(t, time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC), j.Slot)
	_, err = d.Q.Explain(t.Context(), ids[1])
	require.NoError(t, err)
	require.ElementsMatch(t, ids, d.Listed(rebase.Filter{}))
	n, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 3, n)
}

// The newest jobs belong to another task, so the listing must sort the whole backlog. It sorts index entries.
func TestTheNewestJobsOfAnOldBacklogAreFoundWithoutItsRows(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	d := harness.NewRig(t)
	d.Exec(`alter table rebase.jobs set (autovacuum_enabled = off)`)
	d.Exec(`insert into rebase.jobs (task, run_at, crashes, status, fence)
		select case when i <= 5000 then 'old' else 'new' end, now() - i % 7 * interval '1 s', (i = 4998)::int,
			case i when 4999 then 'running' else 'pending' end, (i = 4999)::int
		from generate_series(1, 6000) i`)
	require.Eventually(t, func() bool { // a transaction of another test can keep the rows from becoming visible to all
		d.Exec(`vacuum analyze rebase.jobs`)
		return harness.Ask[bool](d, `select relallvisible = relpages from pg_class where oid = 'rebase.jobs'::regclass`)
	}, harness.Patience, 10*time.Millisecond)
	require.Equal(t, []int64{5000, 4998, 4997}, d.Listed(rebase.Filter{Newest: true, Status: rebase.StatusPending, Task: "old", Limit: 3}))
	d.Pool.Reset() // a backend that ends reports what it has read
	fetched := func() int {
		return harness.Ask[int](d, `select idx_tup_fetch::int from pg_stat_user_tables where relid = 'rebase.jobs'::regclass`)
	}
	require.Eventually(t, func() bool { return fetched() > 0 }, harness.Patience, 10*time.Millisecond)
	require.Less(t, fetched(), 500)
}
