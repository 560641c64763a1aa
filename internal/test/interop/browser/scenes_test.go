package browser_test

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/multitracer"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Scenes are states of a queue, for the check of accessibility and for pictures. `go test -run Pictures -pictures DIR` writes a picture of
// every screen in every scene. The pictures in the documents are the overview and the task of the scene "outage", 1280 pixels wide.

var pictures = flag.String("pictures", "", "write pictures of all screens into this directory")
var wide = flag.Int64("width", 1280, "with -pictures, the width of the wide pictures, in pixels")
var only = flag.String("screens", "", "with -pictures, a regular expression that selects screens")

//go:embed testdata/shop.sql
var shopSQL string

//go:embed testdata/trouble.sql
var troubleSQL string

//go:embed testdata/activity.sql
var activitySQL string

var scenes = map[string]func(t *testing.T) *user{
	"empty":    func(t *testing.T) *user { return newUser(t, 1280, 900, 1) },
	"healthy":  func(t *testing.T) *user { u := newUser(t, 1280, 900, 1); u.Exec(shopSQL + activitySQL); return u },
	"trouble":  trouble,
	"outage":   outage,
	"deserted": deserted,
	"down":     down,
}

// trouble is the scene of trouble.sql, with a session that holds an old snapshot.
func trouble(t *testing.T) *user {
	pool := pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = backdater{&multitracer.Tracer{}} })
	tx, err := pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, tx.Rollback(context.Background())) })
	_, err = tx.Exec(t.Context(), `select set_config('application_name', 'sales-export', true)`)
	require.NoError(t, err)
	u := serve(t, harness.NewRigOn(t, pool)).browse(1280, 900, 1)
	u.flows()
	u.Exec(shopSQL + troubleSQL + activitySQL)
	u.show("")
	u.sees("has held a snapshot for")
	return u
}

// outage is the scene for the documents. It has few problems, so the charts are on the first screen.
func outage(t *testing.T) *user {
	u := newUser(t, 1280, 900, 1)
	u.Exec(shopSQL + troubleSQL + activitySQL + `
delete from rebase.jobs where task = 'newsletter' or status = 'pending' and task = 'webhook-delivery';
update rebase.jobs set run_at = now() - interval '10 s' where status = 'pending' and task = 'sync-crm';
delete from rebase.paused;
delete from rebase.schedules where error is not null or paused;
update rebase.workers set seen_at = now()`)
	u.JustSucceeded("sync-crm", 16)
	return u
}

// deserted is the scene after an operator has reclaimed the jobs of two workers. No worker is alive.
func deserted(t *testing.T) *user {
	u := newUser(t, 1280, 900, 1)
	u.Exec(shopSQL + `
delete from rebase.jobs where status = 'running' and locked_by not like 'hooks-%';
update rebase.workers set seen_at = now() - interval '2 min'`)
	_, err := u.Q.Reclaim(t.Context(), "hooks-19c0e55f")
	require.NoError(t, err)
	u.Reap()
	_, err = u.Q.Reclaim(t.Context(), "hooks-1b7e90fc")
	require.NoError(t, err)
	return u
}

// A backdater makes transactions an hour older in Queue.Stats. Otherwise the test would have to wait until a snapshot is old.
type backdater struct{ *multitracer.Tracer }

func (backdater) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for _, q := range data.Batch.QueuedQueries {
		q.SQL = strings.Replace(q.SQL, "a.xact_start as since", "a.xact_start - interval '1 hour' as since", 1)
	}
	return ctx
}

// down is the scene in which the dashboard has read the state of the shop and then cannot connect. The test's own pool still can.
func down(t *testing.T) *user {
	rig := harness.NewRig(t)
	rig.Exec(shopSQL)
	var refused atomic.Bool
	config := rig.Pool.Config()
	config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		if refused.Load() {
			return syscall.ECONNREFUSED
		}
		return nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	rig.Q = harness.NewRigOn(t, pool).Q
	u := serve(t, rig).browse(1280, 900, 1)
	u.show("")
	refused.Store(true)
	pool.Reset()
	u.show("")
	u.sees("The database does not answer")
	return u
}

// screens returns the addresses of all screens in the current scene.
func (u *user) screens() map[string]string {
	u.t.Helper()
	list := map[string]string{"overview": "", "jobs": "jobs", "dead": "dead", "schedules": "schedules", "workers": "workers", "webhooks": "webhooks", "missing": "nothing",
		"waiting": "waiting"}
	job := harness.Ask[int64](u.Rig, `select coalesce(max(id), 0) from rebase.jobs where task = 'send-welcome' and status = 'pending'`)
	if job == 0 {
		return list
	}
	list["job"] = fmt.Sprintf("job?id=%d", job)
	list["task"] = "task?task=sync-crm"
	list["confirm"] = "confirm?do=redrive&from=dead&of=task%3Dsync-crm%26error%3Dconnect"
	list["cancel"] = "confirm?do=cancel&of=task%3Dremind-cart"
	list["copy"] = fmt.Sprintf("copy?id=%d", job)
	list["enqueue"] = "enqueue?task=send-welcome"
	list["edit"] = fmt.Sprintf("edit?id=%d", job)
	if id := harness.Ask[int64](u.Rig, `select coalesce(min(id), 0) from rebase.jobs where status = 'running'`); id != 0 {
		list["restart"] = fmt.Sprintf("confirm?do=restart&id=%d", id)
		list["mark"] = fmt.Sprintf("confirm?do=mark&id=%d", id)
	}
	if id := harness.Ask[int64](u.Rig, `select coalesce(min(id), 0) from rebase.jobs where history @> '[{"outcome": "crashed"}]'`); id != 0 {
		list["taken"] = fmt.Sprintf("job?id=%d", id)
	}
	if id := harness.Ask[string](u.Rig, `select coalesce(min(id), '') from rebase.workers where seen_at < now() - interval '100 s'`); id != "" {
		list["reclaim"] = "confirm?do=reclaim&worker=" + id
		list["held"] = fmt.Sprintf("job?id=%d", harness.Ask[int64](u.Rig, `select max(id) from rebase.jobs where status = 'running' and locked_by like 'hooks-%'`))
	}
	list["effects"] = "confirm?do=cancel&of=task%3Dclose-month"
	list["search"] = "jobs?status=succeeded&payload=1"
	list["found"] = fmt.Sprintf("jobs?find=%d", job)
	list["running"] = "jobs?status=running"
	list["schedule"] = "schedule?schedule=cart-reminder"
	list["disable"] = "confirm?do=disable&from=webhooks&endpoint=customer-7"
	for screen, task := range map[string]string{"steps": "refund-order", "family": "close-month", "blocked": "post-entry"} {
		if id := harness.Ask[int64](u.Rig, `select coalesce(max(id), 0) from rebase.jobs where task = $1`, task); id != 0 {
			list[screen] = fmt.Sprintf("job?id=%d", id)
			list["refunds"] = "task?task=refund-order"
			list["pending"] = "jobs?status=pending&waits=signal"
			list["ledger"] = "task?task=post-entry&last=day"
		}
	}
	return list
}

// flows adds jobs with steps, children, a dependency and a blocked sequence, by a real worker.
func (u *user) flows() {
	refunds := u.EnqueueMany("refund-order", 3, nil)
	u.EnqueueMany("post-entry", 4, &rebase.EnqueueOptions{Sequence: "account-7"})
	parts := &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "sum-region"}, {Task: "sum-region", Options: &rebase.EnqueueOptions{Delay: time.Hour}}}}
	month := u.Enqueue("close-month", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "sum-country", Options: parts}, {Task: "sum-country"}}})
	u.Enqueue("mail-report", &rebase.EnqueueOptions{After: []int64{month}})
	fail := func(context.Context, *rebase.Job) error {
		return rebase.Permanent(errors.New("ledger: the account is closed"))
	}
	u.Drain(map[string]rebase.Handler{"sum-region": harness.Succeed, "sum-country": fail, "post-entry": fail,
		"refund-order": func(ctx context.Context, job *rebase.Job) error {
			_, err := rebase.Step(ctx, job, "open ticket", func(context.Context) (any, error) { return map[string]int{"ticket": 7731}, nil })
			if err == nil {
				_, _, err = rebase.Signal[bool]("approved").Await(ctx, job, 72*time.Hour)
			}
			return err
		}})
	for _, id := range refunds[:2] {
		require.NoError(u.t, rebase.Signal[bool]("approve").Send(u.t.Context(), u.Q, id, true))
	}
}

// show opens a screen while the workers are alive.
func (u *user) show(path string) {
	u.t.Helper()
	u.Exec(`update rebase.workers set seen_at = now() - interval '4 s' where seen_at > now() - interval '100 s'`)
	u.open(path)
}

func TestAPhoneShowsAllColumnsOfTasksAndWorkers(t *testing.T) {
	t.Parallel()
	u := newUser(t, 390, 800, 1)
	u.Exec(shopSQL + troubleSQL + activitySQL)
	for path, text := range map[string]string{"": "17 retrying", "workers": "last seen"} {
		u.show(path)
		u.sees(text)
		require.False(t, eval[bool](u, `[...document.querySelectorAll(".scroll")].some(e => e.scrollWidth > e.clientWidth)`), "a table of %q scrolls sideways", path)
		require.Contains(t, eval[string](u, `document.querySelector("table").innerText`), text)
	}
}

func TestALaptopShowsAllButtonsBesideLongNames(t *testing.T) {
	t.Parallel()
	u := newUser(t, 1280, 800, 1)
	u.Exec(shopSQL + troubleSQL + activitySQL)
	const customer = "0198c5f2-7b1e-7c3a-9d44-5be0a1f6c2d7"
	require.NoError(t, u.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "weekly-report:" + customer, Task: "send-weekly-usage-report",
		Cron: "30 7 * * MON-FRI", Zone: "America/Argentina/Buenos_Aires"}))
	u.Enqueue("send-weekly-usage-report", &rebase.EnqueueOptions{Lane: customer, IdempotencyKey: "report:" + customer})
	for screen, path := range u.screens() {
		u.show(path)
		require.Empty(t, eval[[]string](u, `[...document.querySelectorAll("button, .button")].filter(b => {
			const right = b.closest(".scroll")?.getBoundingClientRect().right ?? innerWidth
			return b.getBoundingClientRect().right > right + 1
		}).map(b => b.textContent)`), screen)
	}
}

func TestALaptopGivesTheErrorsMoreWidthThanOneKeyAndThePayloads(t *testing.T) {
	t.Parallel()
	u := newUser(t, 1366, 768, 1)
	const customer = "0198c5f2-7b1e-7c3a-9d44-5be0a1f6c2d7"
	u.EnqueueMany("translate-feedback", 5, nil)
	u.Enqueue("translate-feedback", &rebase.EnqueueOptions{IdempotencyKey: "translate:" + customer})
	u.Exec(`update rebase.jobs set last_error = repeat('call the provider: ', 10), payload = jsonb_build_object('record', $1::text)`, customer)
	u.show("jobs")
	width := eval[float64](u, `document.querySelector("td.clip").getBoundingClientRect().width`)
	require.Greater(t, width, 400.0)
}

func TestAnEmptyFilterDoesNotLookFilled(t *testing.T) {
	t.Parallel()
	u := newUser(t, 1280, 800, 1)
	u.Enqueue("mail", nil)
	u.open("jobs?after=7d")
	const style = `getComputedStyle(document.querySelector("[name=%s]"), %q).%s`
	for _, property := range []string{"color", "fontStyle"} {
		require.NotEqual(t, eval[string](u, style, "after", "", property), eval[string](u, style, "before", "::placeholder", property))
	}
}

func TestPictures(t *testing.T) {
	if *pictures == "" {
		t.Skip("needs -pictures")
	}
	for name, scene := range scenes {
		t.Run(name, func(t *testing.T) { scene(t).writePictures(name) })
	}
}

func (u *user) writePictures(scene string) {
	for screen, path := range u.screens() {
		if !regexp.MustCompile(*only).MatchString(screen) {
			continue
		}
		u.show(path)
		eval[string](u, `document.querySelector("header bdi").textContent &&= "shop"`) // the test's database has a random name
		for _, width := range []int64{*wide, 390} {
			u.run(chromedp.EmulateViewport(width, 800))
			for _, scheme := range []string{"light", "dark"} {
				u.colours(scheme)
				png, err := chromedp.Run(u.ctx, chromedp.FullScreenshot(100))
				require.NoError(u.t, err)
				file := fmt.Sprintf("%s-%s-%s-%d.png", scene, screen, scheme, width)
				require.NoError(u.t, os.WriteFile(filepath.Join(*pictures, file), png, 0o644))
			}
		}
	}
}
