package dashboard_test

// The answers of the screens, in the situations in which an operator needs them.

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// serve makes a live worker with five slots for the tasks.
func (s *site) serve(tasks ...string) {
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, limits) values ('w', 'h', $1, 5, '5 min', '{"lanes": {"lane": 1}}')`, tasks)
}

func TestAHealthyQueueNeedsNoAction(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a", "b")
	s.Enqueue("a", nil)
	a := s.get("")
	require.Equal(t, "All is well: you do not have to act", a.heading())
	require.Contains(t, a.text(), "0 of 5", "the table has tasks without jobs")
}

func TestAnEmptyDatabaseShowsTheNextSteps(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	a := newSite(t, nil).get("")
	require.Equal(t, http.StatusOK, a.code)
	require.Contains(t, a.heading(), "no worker has run, and no job has been enqueued")

	a = siteOn(t, harness.NewRigOn(t, pgtest.Empty(t)), nil).get("")
	require.Equal(t, http.StatusServiceUnavailable, a.code)
	require.Contains(t, a.heading(), "The schema is missing")
	require.Contains(t, a.text(), "rebase migrate")
}

func TestAnOldSchemaIsReported(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	s.Exec(`drop table rebase.schedules cascade`)
	a := s.get("")
	require.Equal(t, http.StatusServiceUnavailable, a.code)
	require.Contains(t, a.heading(), "The schema is older than this service")
}

func TestALateMigrationIsNamedByThePagesAndByTheVerdict(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(schema.NewestVersion() - 1)
	s := siteOn(t, r, nil)
	for _, page := range []string{"", "verdict.json"} {
		a := s.get(page)
		require.Equal(t, http.StatusServiceUnavailable, a.code, page)
		require.Contains(t, a.body, "The schema is older than this service: run “rebase migrate", page)
	}
}

// troubles are situations with the heading of the overview and a part of its list.
var troubles = []struct {
	name, heading, text string
	make                func(s *site)
}{
	{"a mistyped task", "Act now: no worker serves reprot", "12 jobs wait, the oldest for 41 min. Start a worker that has a handler for it. If the name is mistyped", func(s *site) {
		s.EnqueueMany("reprot", 12, nil)
		s.Exec(`update rebase.jobs set run_at = now() - interval '41 min'`)
	}},
	{"no worker", "Act now: no worker is alive", "No worker is alive: 1 job waits", func(s *site) {
		s.Enqueue("report", nil)
		s.Exec(`update rebase.jobs set run_at = now() - interval '6 min'`)
		s.Exec(`delete from rebase.workers`)
	}},
	{"a deployment", "Watch: no worker is alive", "No worker is alive: 1 job waits", func(s *site) {
		s.Enqueue("report", nil)
		s.Exec(`delete from rebase.workers`)
	}},
	{"dead letters", "Act now: 3 jobs of report failed", "report: 3 jobs failed for good, most of them with “refused”", func(s *site) {
		s.dead("report", "refused", 2)
		s.dead("report", "429", 1)
	}},
	{"old dead letters", "All is well: you do not have to act", "Dead letters 1", func(s *site) {
		s.dead("report", "refused", 1)
		s.Exec(`update rebase.jobs set finished_at = now() - interval '2 days'`)
	}},
	{"a paused task", "Watch: report is paused", "2 jobs wait", func(s *site) {
		s.EnqueueMany("report", 2, nil)
		require.NoError(s.t, s.Q.PauseTask(s.t.Context(), "report"))
	}},
	{"a full lane", "Watch: lane acme is at its limit", `has been due for 9 min; lane "acme" is at its limit of 1.`, func(s *site) {
		running := s.EnqueueMany("lanes", 2, &rebase.EnqueueOptions{Lane: "acme"})[0]
		s.Exec(`update rebase.jobs set run_at = now() - interval '9 min'`)
		harness.NewRigOn(s.t, s.Pool).Claimed(running)
	}},
	{"a paused lane", "Watch: lane acme is paused", "Lane “acme” of report is paused: paused by ann", func(s *site) {
		s.post("task?do=pause-lane&task=report", url.Values{"lane": {"acme"}})
	}},
	{"a backlog", "Watch: report is behind", "1 job waits, the oldest for 9 min. No job ended in the last minute. Job 1 of report has been due for 9 min; 0 of 5 slots", func(s *site) {
		s.Enqueue("report", nil)
		s.Exec(`update rebase.jobs set run_at = now() - interval '9 min'`)
	}},
	{"a schedule", "Act now: schedule s cannot fire", "unknown time zone", func(s *site) {
		s.Exec(`insert into rebase.schedules (id, task, cron, zone, error) values ('s', 'report', '@daily', 'Mars', 'unknown time zone')`)
	}},
	{"dead workers that hold jobs", "Act now: no worker is alive", "No worker is alive: 3 jobs are held by workers that have gone silent", func(s *site) {
		for _, id := range s.EnqueueMany("report", 3, nil) {
			harness.NewRigOn(s.t, s.Pool).Claimed(id)
		}
		s.Exec(`update rebase.workers set seen_at = now() - interval '30 min'`)
		s.Expire()
	}},
	{"late schedules without workers", "Act now: no worker is alive", "No worker is alive: schedules of 1 task are late, by up to 5 h", func(s *site) {
		s.Exec(`insert into rebase.schedules (id, task, cron, zone, next_run_at) values ('billing', 'report', '@hourly', 'UTC', now() - interval '5 hours')`)
		s.Exec(`delete from rebase.workers`)
	}},
	{"late schedules with workers", "Act now: no worker fires schedule billing", "No worker fires schedule “billing”: it is late by 5 h.", func(s *site) {
		s.Exec(`insert into rebase.schedules (id, task, cron, zone, next_run_at) select 'billing' || repeat('x', i), 'report', '@hourly', 'UTC', now() - interval '5 hours' + i * interval '1 hour' from generate_series(0, 1) i`)
	}},
	{"scheduled jobs without workers", "Watch: no worker is alive", "No worker is alive: 2 jobs are due later.", func(s *site) {
		s.EnqueueMany("report", 2, &rebase.EnqueueOptions{Delay: time.Hour})
		s.Exec(`delete from rebase.workers`)
	}},
	{"many unserved tasks", "Act now: no worker serves zzz-billing, and 5 more things", "the oldest for 3 h", func(s *site) {
		for i := range 5 {
			s.Enqueue(fmt.Sprintf("a%d", i), nil)
		}
		s.Exec(`update rebase.jobs set run_at = now() - interval '3 hours' where id = $1`, s.Enqueue("zzz-billing", nil))
	}},
	{"jobs that fail and run again", "Watch: jobs of report fail and run again", "report: 3,000 jobs have failed and will run again.", func(s *site) {
		s.EnqueueMany("report", 3000, &rebase.EnqueueOptions{MaxAttempts: 8})
		s.Exec(`update rebase.jobs set attempts = 4, runs = 4, last_error = 'connection refused', run_at = now() + interval '1 hour'`)
	}},
	{"workers that start nothing", "Act now: workers start no jobs of report", "are busy, and no limit applies. Read the log of its workers", func(s *site) {
		s.EnqueueMany("report", 500, nil)
		s.Exec(`update rebase.jobs set run_at = now() - interval '3 hours', created_at = now() - interval '3 hours'`)
	}},
	{"a task that waits for a paused lane", "Watch: lane acme is paused", "Lane “acme” of report is paused: paused by the application", func(s *site) {
		s.EnqueueMany("report", 3, &rebase.EnqueueOptions{Lane: "acme"})
		s.Exec(`update rebase.jobs set run_at = now() - interval '3 hours'`)
		require.NoError(s.t, s.Q.PauseLane(s.t.Context(), "report", "acme"))
	}},
	{"many paused lanes and tasks", "Watch: lane 1 is paused, and 12 more things", "Lane “5” of lanes is paused: paused by the application", func(s *site) {
		for i := range 6 {
			require.NoError(s.t, s.Q.PauseTask(s.t.Context(), fmt.Sprint("a", i)))
			require.NoError(s.t, s.Q.PauseLane(s.t.Context(), "lanes", fmt.Sprint(i+1)))
		}
		s.Enqueue("report", nil)
		require.NoError(s.t, s.Q.PauseTask(s.t.Context(), "report"))
	}},
	{"a lane with a limit that was set at run time", "Watch: lane acme is at its limit", `lane "acme" is at its limit of 2. The limit protects the other lanes`, func(s *site) {
		ids := s.EnqueueMany("lanes", 3, &rebase.EnqueueOptions{Lane: "acme"})
		s.Exec(`update rebase.jobs set run_at = now() - interval '9 min'`)
		harness.NewRigOn(s.t, s.Pool).Claimed(ids[0])
		harness.NewRigOn(s.t, s.Pool).Claimed(ids[1])
		require.NoError(s.t, s.Q.SetLimits(s.t.Context(), rebase.Limits{Task: "lanes", Lane: "acme", Slots: 2}))
	}},
	{"two problems and a pause", "Act now: no worker serves reprot, and 1 more problem", "report has been paused", func(s *site) {
		s.Enqueue("reprot", nil)
		s.Exec(`update rebase.jobs set run_at = now() - interval '6 min'`)
		s.dead("lanes", "refused", 3)
		require.NoError(s.t, s.Q.PauseTask(s.t.Context(), "report"))
	}},
}

func TestTheOverviewNamesEachProblemWithItsNextStep(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, c := range troubles {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, ann())
			s.serve("report", "lanes")
			c.make(s)
			a := s.get("")
			require.Equal(t, c.heading, a.heading())
			require.Contains(t, a.text(), c.text)
		})
	}
}

func TestAJobIsFoundByItsIDAndByItsKey(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	id := s.Enqueue("a", harness.Keyed("order-7"))
	old := s.Enqueue("b", harness.Keyed("order-7"))
	s.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() - interval '3 days' where id = $1`, old)
	a := s.follow("jobs?find=" + fmt.Sprint(id))
	require.Contains(t, a.heading(), fmt.Sprintf("Job %d has been due", id))
	a = s.follow("jobs?find=order-7")
	require.Equal(t, "1 job with the key order-7", a.heading(), "the unfinished one is found immediately")
	m := regexp.MustCompile(`href="([^"]*)">Search ended jobs`).FindStringSubmatch(a.body)
	require.NotNil(t, m)
	require.Contains(t, s.get(strings.ReplaceAll(m[1], "&amp;", "&")).body, fmt.Sprintf(`job?id=%d&`, old))
	require.Equal(t, "No jobs with the key order-8", s.follow("jobs?find=order-8").heading())
	require.Equal(t, "No jobs with the key 999", s.follow("jobs?find=999").heading())
}

// follow is get with a redirect.
func (s *site) follow(path string) answer {
	a := s.get(path)
	require.NotEmpty(s.t, a.location)
	return s.do(httptest.NewRequest(http.MethodGet, a.location, nil))
}

func TestAJobShowsItsChildrenAndItsResult(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	made, err := s.Q.Enqueue(t.Context(), "report", nil, &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "page"}, {Task: "page"}}})
	require.NoError(t, err)
	s.Once("page", nil, func(_ context.Context, j *rebase.Job) error { return j.SetResult("hush") })
	s.Exec(`update rebase.details set progress = '{"done": 3, "total": 9, "note": "rows"}' where parent is not null`) // as a renewal does
	a := s.get(fmt.Sprintf("job?id=%d", made.ID))
	require.Contains(t, a.text(), "Children2 succeeded")
	a = s.get(fmt.Sprintf("jobs?parent=%d", made.ID))
	require.Equal(t, fmt.Sprintf("2 jobs for which job %d waits, newest first", made.ID), a.heading())
	child := regexp.MustCompile(`job\?id=\d+`).FindString(a.body)
	require.Contains(t, s.get(child).text(), `Result "hush"`)
	require.Contains(t, s.get(child).text(), "Progress3 of 9, rows")
	require.NotContains(t, siteOn(t, s.Rig, nil).get(child).text(), "hush", "a result is for operators")
}

func TestTenDeadLettersAreRedrivenFirstAndThenTheRest(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	ids := s.dead("a", "refused", 25)
	s.dead("a", "another error", 1)
	confirm := s.get("confirm?do=redrive&from=dead&of=" + url.QueryEscape("status=failed&task=a&error=refused"))
	require.Equal(t, "Redrive 25 dead letters of a whose error contains refused?", confirm.heading())
	require.Contains(t, confirm.text(), "rebase redrive \\ --task a \\ --error refused")
	ten := regexp.MustCompile(`formaction="([^"]*)"`).FindStringSubmatch(confirm.body)[1]
	a := s.post(strings.ReplaceAll(ten, "&amp;", "&"), nil)
	require.Contains(t, a.text(), "Of the 10 jobs that were redriven, 10 wait.")
	require.Equal(t, 10, s.Once("a", nil, func(context.Context, *rebase.Job) error { return nil }))

	a = s.get(strings.TrimPrefix(s.last, prefix))
	require.Contains(t, a.text(), "Of the 10 jobs that were redriven, 10 have succeeded.")
	others := regexp.MustCompile(`href="(confirm[^"]*)">Redrive the others`).FindStringSubmatch(a.body)[1]
	confirm = s.get(strings.ReplaceAll(others, "&amp;", "&"))
	require.Equal(t, "Redrive 15 dead letters of a whose error contains refused for this filter?", confirm.heading())
	all := regexp.MustCompile(`method="post" action="([^"]*)"`).FindStringSubmatch(confirm.body)[1]
	a = s.post(strings.ReplaceAll(all, "&amp;", "&"), nil)
	require.Contains(t, a.text(), "15 jobs were redriven.")
	require.Equal(t, rebase.StatusPending, s.status(ids[24]))
	require.Equal(t, 1, harness.Ask[int](s.Rig, `select count(*)::int from rebase.jobs where dead`), "the other error stays")
}

func TestSelectedJobsAreChangedAndOthersAreNot(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	ids := s.EnqueueMany("a", 4, &rebase.EnqueueOptions{Delay: time.Hour})
	q := url.Values{"which": {"picked"}, "of": {"task=a"}, "id": {fmt.Sprint(ids[0]), fmt.Sprint(ids[2])}}
	q.Set("do", "run")
	require.Equal(t, "Run now 2 pending jobs?", s.get("confirm?"+q.Encode()).heading())
	s.post("confirm?"+q.Encode(), nil)
	require.Equal(t, []int64{ids[0], ids[2]}, harness.List[int64](harness.NewRigOn(t, s.Pool), `select id from rebase.jobs where run_at <= now() order by id`))
	q.Set("do", "delete")
	s.post("confirm?"+q.Encode(), nil)
	q.Set("which", "all")
	q.Set("do", "cancel")
	require.Equal(t, "Cancel 2 unfinished jobs of a?", s.get("confirm?"+q.Encode()).heading())
	a := s.post("confirm?"+q.Encode(), nil)
	require.Contains(t, a.text(), "2 jobs were cancelled.")
	require.Equal(t, rebase.StatusCancelled, s.status(ids[3]))
	require.Equal(t, 2, harness.Ask[int](s.Rig, `select count(*)::int from rebase.jobs`))
}

func TestRunningJobsAreNotDeleted(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	ids := s.EnqueueMany("a", 3, nil)
	harness.NewRigOn(t, s.Pool).Claimed(ids[1])
	a := s.get("confirm?do=delete&of=task%3Da")
	require.Equal(t, "Delete 2 jobs of a?", a.heading())
	require.NotContains(t, a.body, fmt.Sprintf("job?id=%d", ids[1]))
	require.Contains(t, s.post("confirm?do=delete&of=task%3Da", nil).text(), "2 jobs were deleted.")
	require.Equal(t, rebase.StatusRunning, s.status(ids[1]))
}

func TestJobsThatTheDatabaseRejectsAreReported(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	ids := s.EnqueueMany("a", 3, nil)
	s.Exec(fmt.Sprintf(`alter table rebase.jobs add constraint precious check (id <> %d or status <> 'cancelled')`, ids[1]))
	a := s.post("confirm?do=cancel&of=task%3Da", nil)
	require.Equal(t, "2 jobs changed, but the database rejected others", a.heading())
	require.Contains(t, a.text(), "precious")
	require.Equal(t, "Nothing was changed: the database has rejected the action", s.post(fmt.Sprintf("confirm?do=cancel&id=%d", ids[1]), nil).heading())
}

func TestATaskIsPausedAndResumed(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a")
	s.Enqueue("a", nil)
	require.Equal(t, "Watch: a is paused", s.post("?do=pause&task=a", nil).heading())
	require.Equal(t, "a is paused, and 1 job waits", s.get("task?task=a").heading())
	require.Equal(t, "0 of 5 slots for a are busy, and 1 job waits", s.post("task?do=resume&task=a", nil).heading())
}

func TestLimitsAreSetAndRemoved(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	a := s.post("task?do=limits&task=a", url.Values{"slots": {"2"}, "jobs": {"100"}, "per": {"minute"}, "reason": {"the partner is slow"}})
	require.Contains(t, a.text(), "the task 2 slots 100 jobs per minute set by ann: the partner is slow")
	a = s.post("task?do=pause-lane&task=a", url.Values{"lane": {"acme"}})
	require.Contains(t, a.text(), "lane acme paused paused by ann")
	s.post("task?do=limits&task=a&remove=1", nil)
	require.Contains(t, s.post("task?do=resume-lane&task=a&lane=acme", nil).text(), "None were set at run time.")
	a = s.post("task?do=limits&task=a", url.Values{"slots": {"many"}})
	require.Equal(t, http.StatusBadRequest, a.code)
}

func TestActionsOnAChangedJobExplainWhyTheyFail(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("a", nil)
	require.NoError(t, s.Q.Cancel(t.Context(), id, ""))
	s.Exec(`update rebase.jobs set status = 'succeeded' where id = $1`, id)
	a := s.post(fmt.Sprintf("confirm?do=cancel&id=%d", id), nil)
	require.Equal(t, http.StatusConflict, a.code)
	require.Equal(t, "Nothing was changed: the job is succeeded", a.heading())
	require.Equal(t, http.StatusNotFound, s.post("job?do=retry&id=999", nil).code)
	require.Equal(t, http.StatusNotFound, s.get("job?id=999").code)
}

func TestSchedulesAreFiredPausedAndDeleted(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: harness.DistantCron(), Task: "a"}))
	require.Contains(t, s.get("schedules").heading(), "The next of 1 schedule fires in")
	s.post("schedules?do=fire&schedule=s", nil)
	require.Equal(t, 1, harness.Ask[int](s.Rig, `select count(*)::int from rebase.jobs where task = 'a'`))
	require.Equal(t, "No schedule fires: all are paused", s.post("schedules?do=pause-schedule&schedule=s", nil).heading())
	s.post("schedules?do=resume-schedule&schedule=s", nil)
	require.Equal(t, "Delete schedule s?", s.get("schedules?delete=s").heading())
	require.Equal(t, "There are no schedules", s.post("schedules?do=delete-schedule&schedule=s", nil).heading())
}

func TestASilentWorkerIsShownWithTheTimeWhenItsJobsRunAgain(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	s.serve("a")
	harness.NewRigOn(t, s.Pool).Claimed(s.Enqueue("a", nil))
	require.Equal(t, "1 worker is alive", s.get("workers").heading())
	s.Exec(`update rebase.workers set seen_at = now() - interval '2 min'`)
	a := s.get("workers")
	require.Equal(t, "No worker is alive, and 1 has gone silent", a.heading())
	require.Regexp(t, `Its 1 job can run again at \d\d:\d\d:\d\d at the earliest`, a.text())
}

func TestAnOperatorReclaimsTheJobsOfAWorkerThatStaysSilent(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	s.serve("a")
	s.Claimed(s.Enqueue("a", nil))
	operator := siteOn(t, harness.NewRigOn(t, harness.PoolAs(t, s.Pool, "operator")), ann())
	const ended = `select locked_until <= now() from rebase.claims`
	const silence = `update rebase.workers set seen_at = '2020-01-01 12:00Z'`
	const action = "workers?do=reclaim&worker=w"
	s.Exec(silence)
	require.Contains(t, operator.get("workers").text(), "Reclaim the jobs…")
	require.NotContains(t, siteOn(t, s.Rig, nil).get("workers").text(), "Reclaim the jobs…")
	require.Regexp(t, `at 2020-01-01 12:00:00 UTC.*twice at the same time`, operator.get("confirm?do=reclaim&worker=w").text())
	require.Contains(t, operator.get("confirm?do=reclaim&worker=w").body, `aria-current="page">Workers`)
	require.Equal(t, http.StatusBadRequest, operator.get("confirm?do=reclaim&worker=x").code)

	shown := shownAt(s.now())
	s.Exec(`update rebase.workers set seen_at = now()`)
	require.Equal(t, "Nothing was changed: the worker has sent a heartbeat since you opened the page", operator.post(action, shown).heading())
	require.False(t, harness.Ask[bool](s.Rig, ended))
	s.Exec(silence)
	after := operator.post(action, nil).text()
	require.Contains(t, after, "You have reclaimed 1 job of w.")
	require.Contains(t, after, "can run again when a worker is alive. Start a worker.")
	require.NotRegexp(t, `Reclaim the jobs|you can reclaim`, after)
	require.True(t, harness.Ask[bool](s.Rig, ended))
}

// The page must come although the database accepts connections and does not answer.
func TestTheTroublePageShowsTheLastState(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	near := harness.NewRig(t)
	var deadlines harness.Deadlines
	far, proxy := near.BehindWith(deadlines.Trace)
	s := siteOn(t, far, ann())
	setLimits := s.adjustable(ann())
	near.EnqueueMany("a", 3, nil)
	require.Equal(t, http.StatusOK, s.get("").code)
	proxy.BlackHole(true)
	setLimits(dashboard.Patience, dashboard.Glance)
	a := s.get("jobs")
	require.LessOrEqual(t, deadlines.LongestExpired(), dashboard.Patience)
	require.Equal(t, http.StatusServiceUnavailable, a.code)
	require.Equal(t, "The database does not answer", a.heading())
	require.Regexp(t, `Last known state, at \d\d:\d\d:\d\d UTC Ready3 jobs`, a.text())
	proxy.BlackHole(false)
	proxy.Cut() // the pool waits for its connections
}

// This must not look like an outage: the database works, and handlers hold all connections.
func TestAnExhaustedPoolIsReported(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	rig := harness.NewRig(t)
	config := rig.Pool.Config()
	config.MaxConns = 1
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	conn, err := pool.Acquire(t.Context())
	require.NoError(t, err)
	defer conn.Release()
	s := siteOn(t, harness.NewRigOn(t, pool), nil)
	setLimits := s.adjustable(nil)
	setLimits(dashboard.Patience, dashboard.Glance)
	a := s.get("")
	require.Equal(t, "All connections of this service to the database are busy", a.heading())
}

func TestTheDashboardWorksAtTheRootAndWithoutASlash(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	rig := harness.NewRig(t)
	board := dashboard.New(rig.Q, nil)
	get := func(h http.Handler, path string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return w
	}
	require.Equal(t, http.StatusOK, get(board, "/").Code)
	require.Equal(t, http.StatusOK, get(board, "/jobs").Code)
	require.Equal(t, http.StatusNotFound, get(board, "/nothing").Code)
	require.Contains(t, get(board, "/style.css").Header().Get("Content-Type"), "text/css")
	stripped := http.StripPrefix("/admin/jobs", board)
	require.Equal(t, "./jobs/", get(stripped, "/admin/jobs").Header().Get("Location"))
	require.Equal(t, http.StatusOK, get(http.StripPrefix("/admin/jobs/", board), "/admin/jobs/").Code)
}
