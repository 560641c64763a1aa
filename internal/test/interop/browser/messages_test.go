package browser_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/webhook"
)

// longPages returns a user whose queue has so many rows of each kind that no page fits into the window. Jobs 1 to 30 are
// dead letters, 31 to 60 are delayed, 61 and 62 run, and 63 awaits a signal.
func longPages(t *testing.T, width int) *user {
	chromium(t)
	rig := harness.NewRig(t)
	rig.Exec(`
insert into rebase.jobs (task, status, dead, finished_at, last_error, payload)
select 'mail', 'failed', true, now(), 'boom', (select jsonb_agg(n) from generate_series(1, 40) n) from generate_series(1, 30);
insert into rebase.jobs (task, run_at, payload)
select 't' || i, now() + interval '1 day', (select jsonb_agg(n) from generate_series(1, 40) n) from generate_series(10, 39) i;
insert into rebase.schedules (id, task, cron, zone, next_slot, next_run_at)
select 's' || i, 'mail', '@yearly', 'UTC', now() + interval '1 day', now() + interval '1 day' from generate_series(10, 39) i;
insert into rebase.workers (id, host, tasks, concurrency, lease) select 'v' || i, 'h', '{mail}', 5, '1 hour' from generate_series(10, 39) i;
insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at) values ('w', 'h', '{mail}', 5, '5 min', '2020-01-01');
insert into rebase.limits (task, lane, slots) select 'mail', 'l' || i, 1 from generate_series(10, 39) i;
insert into rebase.limits (task, lane, held_until) values ('mail', 'held', now() + interval '1 hour');
insert into rebase.subscriptions (topic, task) values ('news', 'mail')`)
	for _, id := range rig.EnqueueMany("mail", 2, nil) {
		rig.Claimed(id)
	}
	rig.Enqueue("refund", nil)
	rig.Once("refund", nil, func(ctx context.Context, job *rebase.Job) error {
		for i := range 15 {
			if _, err := rebase.Step(ctx, job, fmt.Sprint("step ", i), func(context.Context) (int, error) { return i, nil }); err != nil {
				return err
			}
		}
		_, _, err := rebase.Signal[bool]("approved").Await(ctx, job, time.Hour)
		return err
	})

	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(receiver.Close)
	sealer, err := webhook.AESGCM(make([]byte, 32))
	require.NoError(t, err)
	store := webhook.NewQueueStore(rig.Q, sealer)
	require.NoError(t, store.Migrate(t.Context()))
	for i := 10; i < 40; i++ {
		endpoint := webhook.Endpoint{URL: receiver.URL, Secrets: []webhook.Secret{webhook.NewSecret()}, Events: []string{"order.*"}}
		require.NoError(t, store.Put(t.Context(), fmt.Sprint("e", i), endpoint))
	}
	hooks := webhook.New(rig.Q, store, &webhook.Options{Client: receiver.Client()})
	board := dashboard.New(rig.Q, &dashboard.Options{Operator: func(*http.Request) string { return "ann" }, Webhooks: hooks})
	server := httptest.NewServer(refreshingOnce(board))
	t.Cleanup(server.Close)
	return (&user{Rig: rig, t: t, base: server.URL + "/"}).browse(width, 480, 1)
}

// refreshingOnce lets only the page after the first action on a list with a refresh reload itself. Any other reload could
// meet a click.
func refreshingOnce(board http.Handler) http.Handler {
	var refreshed atomic.Bool
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		page := httptest.NewRecorder()
		board.ServeHTTP(page, r)
		query := r.URL.Query()
		if wanted := query.Has("did") && query.Has("every"); !wanted || refreshed.Swap(true) {
			page.Header().Del("Refresh")
		}
		maps.Copy(w.Header(), page.Header())
		w.WriteHeader(page.Code)
		fmt.Fprint(w, page.Body)
	})
}

// control is the path of the button or the link with a text or a label.
func control(text string) string {
	return fmt.Sprintf(`//*[self::button or self::a][@aria-label=%[1]q or .=%[1]q]`, text)
}

// covered returns the elements that are in front of the message, at every fourth pixel.
const covered = `(did => {
	const r = did.getBoundingClientRect(), found = new Set()
	for (let x = r.left + 3; x < r.right - 3; x += 4) for (let y = r.top + 3; y < r.bottom - 3; y += 4) {
		const e = document.elementFromPoint(x, y)
		if (!did.contains(e)) found.add(e?.outerHTML.slice(0, 80) ?? "nothing")
	}
	return [...found]
})(document.querySelector(".did"))`

const buttonPlaces = `[...document.querySelectorAll("button, .button")].map(b => b.getBoundingClientRect()).map(r => [r.x + scrollX, r.y + scrollY]).join(" ")`

// buttonAt returns the name of the button that a click at a point would hit, or "".
const buttonAt = `(b => b?.ariaLabel ?? b?.innerText ?? "")(document.elementFromPoint(%v, %v)?.closest("button, .button"))`

func TestEachActionHasAMessageThatNothingCoversAndThatMovesNoButton(t *testing.T) {
	t.Parallel()
	for _, width := range []int{1280, 390} {
		t.Run(fmt.Sprint(width), func(t *testing.T) {
			u := longPages(t, width)
			for i, c := range []struct {
				page     string
				typed    [2]string // a field and its text
				controls []string
				message  string
				stays    string // the pressed button or its opposite, which is still under the pointer
			}{
				{page: "", controls: []string{"Pause t30"}, message: "Task “t30” was paused.", stays: "Resume t30"},
				{page: "", controls: []string{"Resume t30"}, message: "Task “t30” was resumed.", stays: "Pause t30"},
				{page: "schedules", controls: []string{"Fire now: s25"}, message: "Schedule “s25” has fired. See job", stays: "Fire now: s25"},
				{page: "schedules", controls: []string{"Pause s25"}, message: "Schedule “s25” was paused.", stays: "Resume s25"},
				{page: "schedules", controls: []string{"Resume s25"}, message: "Schedule “s25” was resumed.", stays: "Pause s25"},
				{page: "schedules", controls: []string{"Delete… s25", "Delete"}, message: "Schedule “s25” was deleted."},
				{page: "webhooks", controls: []string{"Ping e25"}, message: "e25 has answered the ping.", stays: "Ping e25"},
				{page: "webhooks", controls: []string{"Disable… e25", "Disable"}, message: "e25 was disabled."},
				{page: "webhooks", controls: []string{"Enable e25"}, message: "The endpoint is enabled."},
				{page: "task?task=mail&lane=new", typed: [2]string{"slots", "2"}, controls: []string{"Set"}, message: "The limits were saved."},
				{page: "task?task=mail&lane=l10", controls: []string{"Only pause the lane"}, message: "The lane was paused."},
				{page: "task?task=mail", controls: []string{"Resume lane l10"}, message: "The lane was resumed."},
				{page: "task?task=mail", controls: []string{"Remove the limit of lane l20"}, message: "The limit was removed."},
				{page: "task?task=mail", controls: []string{"Remove the hold"}, message: "The hold was removed."},
				{page: "task?task=mail", controls: []string{"Unsubscribe… news", "Unsubscribe"}, message: "was unsubscribed."},
				{page: "task?task=mail", controls: []string{"Enqueue a job…", "Enqueue"}, message: "The job was enqueued."},
				{page: "jobs?status=failed", controls: []string{"1", "Run again"}, message: "1 job was redriven. See job 1"},
				{page: "job?id=2", controls: []string{"Mark as succeeded…", "Mark as succeeded"}, message: "was marked as succeeded."},
				{page: "job?id=2", controls: []string{"Run again…", "Run again"}, message: "1 job was made pending again."},
				{page: "job?id=3", controls: []string{"Copy and edit…", "Enqueue"}, message: "The copy was enqueued."},
				{page: "edit?id=31", typed: [2]string{"lane", "slow"}, controls: []string{"Save"}, message: "The job was edited."},
				{page: "job?id=31", controls: []string{"Run now"}, message: "1 job was made due."},
				{page: "jobs?status=pending", controls: []string{"32", "Cancel…", "Cancel"}, message: "1 job was cancelled."},
				{page: "jobs?status=failed", controls: []string{"4", "Delete…", "Delete"}, message: "1 job was deleted."},
				{page: "job?id=63", typed: [2]string{"value", "true"}, controls: []string{"Send the signal"}, message: "The signal was sent."},
				{page: "jobs", controls: []string{"61", "Restart…", "Restart"}, message: "The job was restarted."},
				{page: "workers", controls: []string{"Reclaim the jobs…", "Reclaim the jobs"}, message: "You have reclaimed"},
				{page: "confirm?do=redrive&of=status%3Dfailed&list=", controls: []string{"Only the first 10"}, message: "10 jobs were redriven."},
			} {
				u.Exec(`update rebase.workers set seen_at = now() where id <> 'w'`)
				u.open(c.page)
				if c.typed[0] != "" {
					u.types(fmt.Sprintf(`//*[@name=%q]`, c.typed[0]), c.typed[1])
				}
				var pointer [2]float64
				for _, text := range c.controls {
					eval[bool](u, `%s.scrollIntoView({block: "center"}), true`, at(control(text)))
					pointer = u.middle(control(text))
					u.settle()
					u.leads(func() { u.run(chromedp.MouseClickXY(pointer[0], pointer[1])) })
				}
				require.Contains(t, eval[string](u, `document.querySelector(".did")?.innerText ?? document.body.innerText`), c.message)
				require.True(t, eval[bool](u, `document.documentElement.scrollHeight > innerHeight`), "the page is short: %s", c.message)
				u.inView(`//*[@class="did"]`)
				u.photograph(fmt.Sprintf("message-%d-%d.png", i, width))
				u.settle()
				require.Equal(t, c.stays, eval[string](u, buttonAt, pointer[0], pointer[1]), "the button under the pointer: %s", c.message)
				require.Empty(t, eval[[]string](u, covered), c.message)
				require.Equal(t, eval[string](u, buttonPlaces), eval[string](u, `document.querySelector(".did").remove(), `+buttonPlaces), c.message)
			}
		})
	}
}

// photograph writes a picture of the window if the test runs with -pictures.
func (u *user) photograph(name string) {
	if *pictures != "" {
		png, err := chromedp.Run(u.ctx, chromedp.CaptureScreenshot())
		require.NoError(u.t, err)
		require.NoError(u.t, os.WriteFile(filepath.Join(*pictures, name), png, 0o644))
	}
}

func TestAPageKeepsItsRefreshItsMessageAndItsPlaceAfterAnAction(t *testing.T) {
	t.Parallel()
	u := longPages(t, 390)
	u.open("schedules?every=5")
	u.activate(control("Fire now: s25"))
	u.Until(func() bool {
		const reloaded = `performance.getEntriesByType("navigation")[0].type === "reload" && document.readyState === "complete"`
		done, err := chromedp.Run(u.ctx, chromedp.Evaluate[bool](reloaded))
		return err == nil && done // an error means that the old page is gone, and the new one has not begun
	}, "the page has reloaded itself")
	u.inView(control("Pause s25"))
	u.activate(`//*[@class="did"]//a[starts-with(., "See job")]`)
	u.activate(control("Back to the list"))
	u.sees("every 5 s, stop")
}

func TestTheRefusalOfAnOutdatedFormIsInView(t *testing.T) {
	t.Parallel()
	u := longPages(t, 390)
	for _, c := range []struct {
		page, field, button string
		colleague           func() error
	}{
		{"job?id=63", "value", "Send the signal", func() error { return rebase.Signal[int]("approved").Send(t.Context(), u.Q, 63, 0) }},
		{"task?task=mail&lane=l20", "slots", "Set", func() error { return u.Q.SetLimits(t.Context(), rebase.Limits{Task: "mail", Lane: "l20", Slots: 5}) }},
	} {
		u.open(c.page)
		u.types(fmt.Sprintf(`//*[@name=%q]`, c.field), "6")
		require.NoError(t, c.colleague())
		u.activate(control(c.button))
		u.sees("Nothing was changed")
		u.inView(`//*[@role="alert"]`)
	}
}
