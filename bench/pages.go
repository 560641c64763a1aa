package main

// The pages of the dashboard and the searches of Queue.Jobs, on a queue with five million jobs. Filling it takes a minute
// and 4 GB. Each request gets a new dashboard, so that no page comes from a cache. A search ends after 2 s.

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/bench/internal/systems"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/webhook"
)

const pagedJobs = 5_100_000

//go:embed pages.sql
var pagedJobsSQL string

var pages = &scenario{
	name:    "pages",
	about:   "the time of each page of the dashboard with 5,000,000 finished jobs; .list: the same search with Queue.Jobs; .charts: with 200 more tasks",
	asks:    "Can an operator still find a job in a large queue?",
	systems: []*systems.System{systems.Rebase},
	setup: func(ctx context.Context, t *trial) error {
		if _, err := t.db.Admin.Exec(ctx, pagedJobsSQL, t.scaled(pagedJobs)); err != nil {
			return err
		}
		_, err := t.db.Admin.Exec(ctx, `vacuum analyze`)
		return err
	},
	run: measurePages,
}

var screens = [][2]string{
	{"overview", ""},
	{"dead", "dead"},
	{"waiting", "waiting"},
	{"workers", "workers"},
	{"schedules", "schedules"},
	{"webhooks", "webhooks"},
	{"job", "job?id=1"},
	{"task", "task?task=sync-crm"},
	{"payload", "jobs?status=succeeded&payload=1"},
	{"redrive", "confirm?do=redrive&from=dead&of=task%3Dsync-crm%26error%3Dconnect"},
	{"cancel", "confirm?do=cancel&of=task%3Dremind-cart"},
}

// A search has the same conditions in the query of the page "jobs" and in its filter.
type search struct {
	name, query string
	filter      rebase.Filter
}

func searches(now time.Time) []search {
	yesterday := now.Add(-24 * time.Hour)
	oldest := now.Add(-144 * time.Hour)
	return []search{
		{"all", "", rebase.Filter{}},
		{"pending", "status=pending", rebase.Filter{Status: rebase.StatusPending}},
		{"running", "status=running", rebase.Filter{Status: rebase.StatusRunning}},
		{"failed", "status=failed", rebase.Filter{Status: rebase.StatusFailed}},
		{"succeeded", "status=succeeded", rebase.Filter{Status: rebase.StatusSucceeded}},
		{"cancelled", "status=cancelled", rebase.Filter{Status: rebase.StatusCancelled}},
		{"task.common", "task=sync-crm", rebase.Filter{Task: "sync-crm"}},
		{"task.rare", "task=report", rebase.Filter{Task: "report"}},
		{"task.failed", "task=sync-crm&status=failed", rebase.Filter{Task: "sync-crm", Status: rebase.StatusFailed}},
		{"lane", "lane=customer-42", rebase.Filter{Lane: "customer-42"}},
		{"lane.pending", "lane=customer-42&status=pending", rebase.Filter{Lane: "customer-42", Status: rebase.StatusPending}},
		{"key.pending", "key=order-5050000", rebase.Filter{IdempotencyKey: "order-5050000"}},
		{"key.finished", "key=order-4990000", rebase.Filter{IdempotencyKey: "order-4990000"}},
		{"key.unknown", "key=unknown", rebase.Filter{IdempotencyKey: "unknown"}},
		{"error", "error=refused", rebase.Filter{ErrorContains: "refused"}},
		{"error.failed", "error=refused&status=failed", rebase.Filter{ErrorContains: "refused", Status: rebase.StatusFailed}},
		{"meta.common", "meta=source=import", rebase.Filter{Meta: map[string]string{"source": "import"}}},
		{"meta.rare", "meta=request=4c4b40", rebase.Filter{Meta: map[string]string{"request": "4c4b40"}}},
		{"created.recent", "after=24h", rebase.Filter{CreatedAfter: yesterday}},
		{"created.old", "before=144h", rebase.Filter{CreatedBefore: oldest}},
		{"ended.recent", "ended-after=24h", rebase.Filter{FinishedAfter: yesterday}},
		{"ended.old", "ended-before=144h", rebase.Filter{FinishedBefore: oldest}},
	}
}

func measurePages(ctx context.Context, t *trial) error {
	pool, err := pgxpool.New(ctx, t.db.URL)
	if err != nil {
		return err
	}
	defer pool.Close()
	q := rebase.New(pool, nil)
	for _, screen := range screens {
		if err := t.timePage(ctx, q, screen[0], screen[1]); err != nil {
			return err
		}
	}
	for _, s := range searches(time.Now()) {
		if err := t.timePage(ctx, q, "jobs."+s.name, "jobs?"+s.query); err != nil {
			return err
		}
		if err := t.timeList(ctx, q, "jobs."+s.name+".list", s.filter); err != nil {
			return err
		}
	}
	return t.timeCharts(ctx, q)
}

func (t *trial) timePage(ctx context.Context, q *rebase.Queue, part, path string) error {
	handler := dashboard.New(q, &dashboard.Options{
		Operator: func(*http.Request) string { return "ann" },
		Webhooks: webhook.New(q, webhook.Static(nil), nil),
	})
	response := httptest.NewRecorder()
	began := time.Now()
	handler.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+path, nil))
	if response.Code != http.StatusOK {
		return fmt.Errorf("page %q: status %d", path, response.Code)
	}
	t.measured(part, time.Since(began).Seconds()*1000, "ms")
	return nil
}

// timeList lists the newest 50 jobs, with the deadline of a page.
func (t *trial) timeList(ctx context.Context, q *rebase.Queue, part string, f rebase.Filter) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	f.Newest = true
	f.Limit = 50
	began := time.Now()
	for _, err := range q.Jobs(ctx, f) {
		if err != nil && !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
	t.measured(part, time.Since(began).Seconds()*1000, "ms")
	return nil
}

// chartsSQL adds 200 tasks, each with full rings of activity.
const chartsSQL = `
insert into rebase.workers (id, host, tasks, concurrency, lease)
select 'many', 'many', array_agg('task-' || i), 20, '5 min' from generate_series(0, 199) i;
insert into rebase.activity
select r.span, 'task-' || i, p.n % r.periods, to_timestamp(p.n * r.span), 100, 50 + p.n % 40, 9, 1, 10, 10, 1, 1
from (values (60, 60), (1800, 48)) r (span, periods), generate_series(0, r.periods - 1) ago, generate_series(0, 199) i,
  lateral (select extract(epoch from now())::bigint / r.span - ago) p (n)`

func (t *trial) timeCharts(ctx context.Context, q *rebase.Queue) error {
	if _, err := t.db.Admin.Exec(ctx, chartsSQL); err != nil {
		return err
	}
	if err := t.timePage(ctx, q, "overview.charts", ""); err != nil {
		return err
	}
	_, err := t.db.Admin.Exec(ctx, `delete from rebase.workers; delete from rebase.activity`)
	return err
}
