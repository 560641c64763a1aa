package listing_test

// Filter.Payload, with and without the index of the manual.

import (
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

type object = map[string]any

// invoices is the task of the documented index.
const invoices = "send-invoice"

func documentedIndex(t *testing.T) string {
	page, err := os.ReadFile(harness.Root("docs/operations/managing-jobs.md"))
	require.NoError(t, err)
	m := regexp.MustCompile(`(?m)^psql "\$DATABASE_URL" -c "(create index [^"]*)"$`).FindSubmatch(page)
	require.NotNil(t, m)
	return string(m[1])
}

func TestPayloadSelectsByContainment(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, payload) select $1, p::jsonb from unnest($2::text[]) p`, invoices, []string{
		`{"customer": 7, "tags": ["a", "b"], "to": {"mail": "zoë@example.org", "vip": true}}`,
		`{"customer": 70, "tags": ["b"], "at": "2027-01-01T00:00:00Z"}`,
		`{"customer": "7", "order": 1790000000000000001, "off": 0, "note": ""}`,
		`7`, `"ann"`, `[{"customer": 7}, 8]`, `null`, `{}`,
	})
	cases := []struct {
		fields any
		want   []int64
	}{
		{object{"customer": 7}, []int64{1}},
		{json.RawMessage(` {"customer":7.0}`), []int64{1}},
		{&map[string]string{"customer": "7"}, []int64{3}},
		{object{"Customer": 7}, nil},
		{object{"customer": 7, "off": 0}, nil},
		{object{"off": 0, "note": ""}, []int64{3}},
		{object{"tags": []string{"b"}}, []int64{1, 2}},
		{object{"tags": []string{"b", "a"}}, []int64{1}},
		{object{"to": object{"mail": "zoë@example.org"}}, []int64{1}},
		{object{"mail": "zoë@example.org"}, nil},
		{object{"at": time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)}, []int64{2}},
		{object{"order": big.NewInt(1790000000000000001)}, []int64{3}},
		{object{"order": int64(1790000000000000002)}, nil},
		{object{"a": "Index Cond: (payload @> rebase.jobs @task"}, nil},
		{7, []int64{4}}, {"ann", []int64{5}}, {"", nil}, {[]object{{"customer": 7}}, []int64{6}},
	}
	for _, indexed := range []bool{false, true} {
		if indexed {
			r.Exec(documentedIndex(t))
		}
		for _, c := range cases {
			require.ElementsMatch(t, c.want, r.Listed(rebase.Filter{Task: invoices, Payload: c.fields}), "%v, indexed: %v", c.fields, indexed)
		}
	}
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeDescribeExec, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		other := r.Another(func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode })
		require.Equal(t, []int64{1}, other.Listed(rebase.Filter{Task: invoices, Payload: object{"customer": 7}}), mode)
	}
}

type order struct {
	ID int `json:"id,omitempty"`
}

type encodedOrder struct{ id int }

func (o encodedOrder) MarshalJSON() ([]byte, error) { return fmt.Appendf(nil, `{"id": %d}`, o.id), nil }

// operations are all calls that take a filter. Each returns a number of jobs.
func operations(ctx context.Context, q *rebase.Queue) map[string]func(rebase.Filter) (int, error) {
	return map[string]func(rebase.Filter) (int, error){
		"Jobs": func(f rebase.Filter) (n int, err error) {
			for _, err := range q.Jobs(ctx, f) {
				if err != nil {
					return n, err
				}
				n++
			}
			return n, nil
		},
		"Count": func(f rebase.Filter) (n int, err error) {
			counts, err := q.Count(ctx, f)
			for _, jobs := range counts {
				n += jobs
			}
			return n, err
		},
		"RunNow":    func(f rebase.Filter) (int, error) { return q.RunNow(ctx, f) },
		"CancelAll": func(f rebase.Filter) (int, error) { return q.CancelAll(ctx, f, "") },
		"Redrive":   func(f rebase.Filter) (int, error) { return q.Redrive(ctx, f, 0) },
		"DeleteAll": func(f rebase.Filter) (int, error) { return q.DeleteAll(ctx, f) },
	}
}

func TestPayloadRefusesWhatWouldSelectTheWrongJobs(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, payload) values ('t', '{"id": 1, "users": [1], "to": {"a": null}}')`)
	cycle := object{}
	cycle["self"] = cycle
	for _, c := range []struct {
		fields any
		reason string
	}{
		{order{}, "listing_test.order is a struct"},
		{&order{1}, "listing_test.order is a struct"},
		{object{"to": []any{order{1}}}, "listing_test.order is a struct"},
		{encodedOrder{1}, "listing_test.encodedOrder is a struct"},
		{object{}, "$ is an empty object"},
		{object{"id": 1, "to": object{}}, `$["to"] is an empty object`},
		{object{"users": []int{}}, `$["users"] is an empty array`},
		{json.RawMessage(`[1, [ ]]`), `$[1] is an empty array`},
		{object(nil), "$ is null"},
		{(*order)(nil), "$ is null"},
		{json.RawMessage(nil), "$ is null"},
		{object{"to": object{"a": (*int)(nil)}}, `$["to"]["a"] is null`},
		{json.RawMessage(`{"id": 2, "id": 1}`), `duplicate object member name "id"`},
		{`{"id": 1}`, "convert it to a json.RawMessage"},
		{[]byte(`{"id": 1}`), "use json.RawMessage"},
		{json.RawMessage(`{"id": `), "byte"},
		{object{"id": "\x00"}, `$["id"]`},
		{object{"id": strings.Repeat("x", 1<<20)}, "bytes"},
		{object{"id": func() {}}, "func"},
		{cycle, "cycle"},
	} {
		for name, call := range operations(t.Context(), r.Q) {
			_, err := call(rebase.Filter{Payload: c.fields})
			var invalid *rebase.PayloadError
			require.ErrorAs(t, err, &invalid, "%s: %s", name, c.reason)
			require.Equal(t, "Payload", invalid.Field)
			require.Contains(t, invalid.Reason, c.reason)
		}
	}
	require.Equal(t, 1, r.Count(`status = 'pending'`))
}

// fillInvoices inserts n jobs, whose customers are the values of an expression of their number i. By i % 3, the jobs
// wait, have succeeded or are dead letters. Their times are in the opposite order of their ids.
func fillInvoices(r *harness.Rig, n int, customer string) {
	r.Exec(`insert into rebase.jobs (task, payload, run_at, status, dead, finished_at)
		select $1, jsonb_build_object('customer', `+customer+`, 'n', i), now() + interval '1 day' - i * interval '1 second',
			(array['pending', 'succeeded', 'failed'])[i % 3 + 1], i % 3 = 2, case when i % 3 > 0 then now() - i * interval '1 second' end
		from generate_series(1, $2::int) i`, invoices, n)
}

// rowsRead returns the number of rows and index entries that the only session of a rig has read from the jobs, and the
// scans of the documented index.
func rowsRead(r *harness.Rig) (rows, scans int) {
	r.Exec(`select pg_stat_force_next_flush()`)
	rows = harness.Ask[int](r, `select (select sum(idx_tup_read) from pg_stat_user_indexes where relid = t.relid)::int + seq_tup_read::int
		from pg_stat_user_tables t where relid = 'rebase.jobs'::regclass`)
	return rows, harness.Ask[int](r, `select coalesce(sum(idx_scan), 0)::int from pg_stat_user_indexes where indexrelname = 'jobs_payload'`)
}

func withOneSession(t *testing.T) *harness.Rig {
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 }))
	r.StopAutovacuum()
	return r
}

func TestListingsCountsAndBulkOperationsUseTheDocumentedIndex(t *testing.T) {
	t.Parallel()
	const jobs = 9000
	r := withOneSession(t)
	fillInvoices(r, jobs, `(i - 1) / 9`)
	calls := operations(t.Context(), r.Q)
	customer := 0
	measure := func(name string, f rebase.Filter, want int) (rows, scans int) {
		customer++
		f.Task = invoices
		f.Payload = object{"customer": customer}
		rowsBefore, scansBefore := rowsRead(r)
		n, err := calls[name](f)
		require.NoError(t, err)
		require.Equal(t, want, n, "%s %+v", name, f)
		rows, scans = rowsRead(r)
		return rows - rowsBefore, scans - scansBefore
	}
	rows, _ := measure("Count", rebase.Filter{}, 9)
	require.GreaterOrEqual(t, rows, jobs, "without the index")

	r.Exec(documentedIndex(t))
	for _, analyzed := range []bool{false, true} {
		if analyzed {
			r.Exec(`analyze rebase.jobs`)
		}
		for _, c := range []struct {
			call   string
			filter rebase.Filter
			want   int
		}{
			{"Jobs", rebase.Filter{}, 9},
			{"Jobs", rebase.Filter{Newest: true}, 9},
			{"Jobs", rebase.Filter{Unfinished: true}, 3},
			{"Jobs", rebase.Filter{Unfinished: true, Newest: true}, 3},
			{"Jobs", rebase.Filter{Status: rebase.StatusSucceeded, Newest: true}, 3},
			{"Jobs", rebase.Filter{FinishedBefore: time.Now().Add(time.Hour), Newest: true}, 6},
			{"Jobs", rebase.Filter{WaitsFor: "time"}, 3},
			{"Count", rebase.Filter{}, 9},
			{"Count", rebase.Filter{Status: rebase.StatusPending}, 3},
			{"RunNow", rebase.Filter{}, 3},
			{"CancelAll", rebase.Filter{}, 3},
			{"Redrive", rebase.Filter{}, 3},
			{"DeleteAll", rebase.Filter{}, 9},
		} {
			rows, scans := measure(c.call, c.filter, c.want)
			t.Logf("%s reads %d rows, in %d scans of the index", c.call, rows, scans)
			require.Positive(t, scans, "%s %+v", c.call, c.filter)
			require.Less(t, rows, 200, "%s %+v", c.call, c.filter)
		}
	}
}

// The customer 1 has more jobs than a scan first takes from the index, so a scan begins as a walk, and continues with the
// index. The customer 2 has few.
func TestTheIndexChangesNeitherTheJobsNorTheirOrder(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := withOneSession(t)
	fillInvoices(r, 24_000, `case when i % 4 = 0 then 1 when i % 97 = 0 then 2 else 3 end`)
	results := func() (all []any) {
		for _, customer := range []int{1, 2} {
			for _, f := range []rebase.Filter{
				{}, {Newest: true}, {Unfinished: true}, {Unfinished: true, Newest: true}, {Status: rebase.StatusFailed},
				{FinishedBefore: time.Now().Add(time.Hour), Newest: true},
			} {
				f.Task = invoices
				f.Payload = object{"customer": customer}
				counts, err := r.Q.Count(t.Context(), f)
				require.NoError(t, err)
				f.Limit = 20
				var ids []int64
				for job, err := range r.Q.Jobs(t.Context(), f) {
					require.NoError(t, err)
					ids = append(ids, job.ID)
					f.Cursor = job.Cursor()
				}
				f.Limit = 0
				all = append(all, counts, ids, r.Listed(f))
			}
		}
		return all
	}
	want := results()
	r.Exec(documentedIndex(t))
	require.Equal(t, want, results())

	for _, customer := range []int{1, 3} {
		_, scans := rowsRead(r)
		r.Listed(rebase.Filter{Task: invoices, Payload: object{"customer": customer}})
		_, later := rowsRead(r)
		require.Equal(t, 2, later-scans, "the second question has got all matches of the customer %d", customer)
	}
}

// Without a fitting index, the question would read all payloads in one statement.
func TestASearchDoesNotAskAnIndexThatDoesNotFit(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, payload) values ('other', '{"customer": 7}'), ($1, '{"customer": 7}')`, invoices)
	r.Exec(documentedIndex(t))
	r.Exec(`create index on rebase.jobs (task)`)
	r.Exec(`create index unfinished_build on rebase.jobs using gin (payload)`)
	r.Exec(`update pg_index set indisvalid = false where indexrelid = 'rebase.unfinished_build'::regclass`)
	asked := false
	traced := r.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		for _, q := range round {
			asked = asked || strings.HasPrefix(q.SQL, "\nselect j.id\n") && strings.Contains(q.SQL, "where j.payload @> $1")
		}
	})
	require.Equal(t, []int64{1, 2}, traced.Listed(rebase.Filter{Payload: object{"customer": 7}}))
	require.Equal(t, []int64{1}, traced.Listed(rebase.Filter{Task: "other", Payload: object{"customer": 7}}))
	require.False(t, asked)

	r.Exec(`drop index rebase.jobs_task_idx`)
	require.Equal(t, []int64{2}, traced.Listed(rebase.Filter{Task: invoices, Payload: object{"customer": 7}}))
	require.True(t, asked)
}

func TestTheBuildOfTheDocumentedIndexBlocksNeitherEnqueuesNorWorkers(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	application := r.Begin(pgx.TxOptions{})
	harness.One(t)(r.Q.EnqueueTx(t.Context(), application, invoices, object{"customer": 7}, nil))
	index := documentedIndex(t)
	built := make(chan error, 1)
	go func() {
		_, err := r.Pool.Exec(t.Context(), index)
		built <- err
	}()
	r.LockWaits(1) // the build waits for the open transaction

	harness.One(t)(r.Q.Enqueue(t.Context(), invoices, object{"customer": 7}, nil))
	require.Equal(t, 1, r.Once(invoices, nil, harness.Succeed))
	require.Len(t, r.Listed(rebase.Filter{Task: invoices, Payload: object{"customer": 7}}), 1)
	require.Empty(t, built)

	require.NoError(t, application.Commit(t.Context()))
	require.NoError(t, <-built)
	require.Len(t, r.Listed(rebase.Filter{Task: invoices, Payload: object{"customer": 7}}), 2)
	require.NoError(t, r.Q.Check(t.Context()))
}

// An update that is not HOT adds an entry to each index. All versions of these few jobs fit into one page, so no claim
// depends on the pruning of old versions, which any open transaction of the server can delay.
func TestClaimsStayHOTWithTheDocumentedIndex(t *testing.T) {
	t.Parallel()
	const jobs = 3
	r := harness.NewRig(t)
	r.Exec(documentedIndex(t))
	r.Exec(`insert into rebase.jobs (task, payload) select $1, jsonb_build_object('customer', i) from generate_series(1, $2::int) i`, invoices, jobs)
	require.Equal(t, jobs, r.Once(invoices, nil, harness.Succeed))
	stat := func(column string) int {
		return harness.Ask[int](r, `select `+column+`::int from pg_stat_user_tables where relid = 'rebase.jobs'::regclass`)
	}
	r.Until(func() bool { return stat("n_tup_upd") >= 2*jobs }, "the statistics of the worker's sessions")
	require.Equal(t, jobs, stat("(n_tup_upd - n_tup_hot_upd)"), "only the end of each job")
}
