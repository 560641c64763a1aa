package browser_test

// The scene "large" has 5 million finished and 100,000 pending jobs. Filling it takes a minute and 4 GB, so it is in a database that
// the caller provides and that later runs use again. Times are printed and never asserted, because they depend on the machine.

import (
	"context"
	_ "embed"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

var large = flag.String("large", "", "the `URL` of a scratch database, which the first run fills with 5 million jobs")

//go:embed testdata/large.sql
var largeSQL string

// largeRig returns the queue of the scene "large", or skips the test.
func largeRig(t *testing.T) *harness.Rig {
	if *large == "" {
		t.Skip("needs -large")
	}
	pool, err := pgxpool.New(t.Context(), *large)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	r := harness.NewRigOn(t, pool)
	require.NoError(t, r.Q.Migrate(t.Context()))
	if !harness.Ask[bool](r, `select exists (select from rebase.jobs)`) {
		r.Exec(largeSQL + shopSQL)
		r.Exec(`vacuum analyze`)
	}
	r.Exec(`update rebase.workers set seen_at = now()`)
	return r
}

// median returns the median time of 11 calls, or of 3 if they are slow.
func median(call func()) time.Duration {
	var times []time.Duration
	for start := time.Now(); len(times) < 3 || len(times) < 11 && time.Since(start) < time.Second; {
		began := time.Now()
		call()
		times = append(times, time.Since(began))
	}
	slices.Sort(times)
	return times[len(times)/2].Round(100 * time.Microsecond)
}

// timePage returns the time in which the server delivers a page, and whether the page reports an incomplete search.
func (u *user) timePage(path string) string {
	var body []byte
	took := median(func() {
		res, err := http.Get(u.base + path)
		require.NoError(u.t, err)
		defer res.Body.Close()
		body, err = io.ReadAll(res.Body)
		require.NoError(u.t, err)
		require.Contains(u.t, []int{http.StatusOK, http.StatusNotFound}, res.StatusCode, path)
	})
	if _, rest, stopped := strings.Cut(string(body), `The search has reached jobs from <time datetime="`); stopped {
		return fmt.Sprintf("%v, back to %.16s", took, rest)
	}
	return took.String()
}

// timeJobs returns the time in which Queue.Jobs lists the newest 50 jobs, with the deadline of a page.
func (u *user) timeJobs(f rebase.Filter) string {
	f.Newest, f.Limit = true, 50
	n, stopped := 0, ""
	took := median(func() {
		ctx, cancel := context.WithTimeout(u.t.Context(), 2*time.Second)
		defer cancel()
		n, stopped = 0, ""
		for job, err := range u.Q.Jobs(ctx, f) {
			if err != nil {
				require.ErrorIs(u.t, err, context.DeadlineExceeded)
				require.NotNil(u.t, job, "the last job that was examined")
				stopped = fmt.Sprintf(", back to job %d", job.ID)
				break
			}
			n++
		}
	})
	return fmt.Sprintf("%v, %d jobs%s", took, n, stopped)
}

// filterOf returns the filter for a query of the screen "jobs". Times must be in hours.
func filterOf(t *testing.T, query string) rebase.Filter {
	q, err := url.ParseQuery(query)
	require.NoError(t, err)
	ago := func(name string) time.Time {
		if d, err := time.ParseDuration(q.Get(name)); err == nil {
			return time.Now().Add(-d)
		}
		return time.Time{}
	}
	f := rebase.Filter{
		Status: rebase.Status(q.Get("status")), Task: q.Get("task"), Lane: q.Get("lane"), IdempotencyKey: q.Get("key"), ErrorContains: q.Get("error"),
		CreatedAfter: ago("after"), CreatedBefore: ago("before"), FinishedAfter: ago("ended-after"), FinishedBefore: ago("ended-before"),
	}
	if name, value, ok := strings.Cut(q.Get("meta"), "="); ok {
		f.Meta = map[string]string{name: value}
	}
	return f
}

func TestTimesWithMillionsOfJobs(t *testing.T) {
	u := serve(t, largeRig(t))
	screens := u.screens()
	for _, name := range slices.Sorted(maps.Keys(screens)) {
		t.Logf("%-36s page: %s", name, u.timePage(screens[name]))
	}
	for _, query := range []string{
		"", "status=pending", "status=running", "status=failed", "status=succeeded", "status=cancelled",
		"task=sync-crm", "task=report", "task=sync-crm&status=pending", "task=sync-crm&status=failed", "task=sync-crm&status=succeeded",
		"lane=customer-42", "lane=customer-42&status=pending", "key=order-5050000", "key=order-4990000", "key=unknown",
		"error=refused", "error=refused&status=failed", "meta=source=import", "meta=request=4c4b40",
		"after=24h", "before=24h", "before=144h", "ended-after=24h", "ended-before=144h",
	} {
		t.Logf("%-36s page: %-34s Queue.Jobs: %s", "jobs?"+query, u.timePage("jobs?"+query), u.timeJobs(filterOf(t, query)))
	}
}

// The overview has 200 more tasks, each with full rings.
func TestTimeOfTheOverviewWithCharts(t *testing.T) {
	u := serve(t, largeRig(t))
	u.Exec(`
insert into rebase.workers (id, host, tasks, concurrency, lease) select 'many', 'many', array_agg('task-' || i), 20, '5 min' from generate_series(0, 199) i;
insert into rebase.activity
select r.span, 'task-' || i, p.n % r.periods, to_timestamp(p.n * r.span), 100, 50 + p.n % 40, 9, 1, 10, 10, 1, 1
from (values (60, 60), (1800, 48)) r (span, periods), generate_series(0, r.periods - 1) ago, generate_series(0, 199) i,
  lateral (select extract(epoch from now())::bigint / r.span - ago) p (n)`)
	defer u.Exec(`delete from rebase.workers where id = 'many'; delete from rebase.activity`)
	for range 5 {
		u.Exec(`update rebase.workers set seen_at = now()`)
		t.Log(u.timePage(""))
	}
}
