package health_test

// Twenty situations, ten of them healthy but irregular. The wanted levels are model-labelled: a language model invented the situations and
// chose their levels without reading the rules. No person has checked them, and none is a record of a real incident. Never change a wanted
// level, or shape a situation after a rule.
//
// Unless a situation states otherwise, it is Tuesday 14:00, there are 24 hours of history, and jobs have 3 attempts.

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A labelled situation has the levels that are right for it.
type labelled struct {
	name string
	want []health.Level
	// actual is the level that the verdict gives instead, if the situation is beyond its limits. docs/operations/monitoring.md states them.
	actual health.Level
	// cause is a pattern for the sentence of the first finding.
	cause string
	// write fills the script, and returns the facts that the tables must then show.
	write func(c *script) []fact
}

var (
	onlyWell    = []health.Level{health.OK}
	wellOrWatch = []health.Level{health.OK, health.Watch}
	onlyWatch   = []health.Level{health.Watch}
	watchOrAct  = []health.Level{health.Watch, health.Act}
	onlyAct     = []health.Level{health.Act}
)

var twentySituations = []labelled{
	{name: "a customer has switched off their endpoint", want: wellOrWatch, write: endpointSwitchedOff},
	{name: "ten minutes after a failover", want: wellOrWatch, write: afterFailover},
	{name: "polling by snooze", want: onlyWell, write: pollingBySnooze},
	{name: "old dead letters are replayed", want: onlyWell, write: replayedDeadLetters},
	// StartWithin includes the wait for a job's turn, and these jobs have exceeded it. Only a longer one marks them as a planned import.
	{name: "one long sequence moves", want: onlyWell, actual: health.Act, write: longSequence},
	{name: "jobs wait for a parent that is not due", want: onlyWell, write: parentNotDue},
	{name: "one bad upload in a quiet task", want: wellOrWatch, write: badUpload},
	{name: "a pause has just begun", want: wellOrWatch, write: freshPause},
	{name: "the herd on the hour", want: onlyWell, write: hourlyHerd},
	{name: "the timeout of a wait is the normal way out", want: onlyWell, write: abandonedCarts},

	{name: "one broken worker eats the jobs", want: onlyAct, write: brokenWorker},
	{name: "our own proxy is down", want: onlyAct, write: proxyDown},
	{name: "jobs snooze indefinitely", want: watchOrAct, write: endlessSnoozes},
	{name: "signals have stopped", want: onlyAct, write: signalsStopped},
	{name: "a job breeds", want: onlyAct, write: breedingJob},
	{name: "a typo in the rate of a lane", want: watchOrAct, write: mistypedRate},
	{name: "a slow neighbour holds every slot", want: onlyAct, write: slowNeighbour},
	// A weekend looks the same, so the finding no-jobs does not change the level.
	{name: "the producer is silent", want: watchOrAct, actual: health.OK, write: silentProducer},
	// The verdict cannot know that the work of this schedule can wait, because its StartWithin is an hour.
	{name: "a nightly job has outgrown its timeout", want: onlyWatch, actual: health.Act, write: outgrownTimeout},
	// The verdict takes each delay as intended.
	{name: "delays in the wrong unit", want: onlyWatch, actual: health.OK, write: wrongUnit},
}

// Each situation also continues for two minutes, in which its level must not change.
func TestTheVerdictGivesEachSituationItsLevel(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, v := range slices.Concat(twentySituations, secondSituations) {
		t.Run(v.name, func(t *testing.T) {
			s, c := newScene(t), &script{now: tuesday(14, 0)}
			facts := v.write(c)
			var levels []health.Level
			for minute := range harness.Rounds(1, 3) {
				s.play(c, c.now+time.Duration(minute)*time.Minute)
				report := s.verdict()
				levels = append(levels, report.Level)
				t.Logf("minute %d: %s: %s", minute, report.Level, report.Heading)
				if minute > 0 {
					continue
				}
				for _, f := range report.Findings {
					t.Logf("%s, %s: %s %s", f.Level, f.Kind, f.Sentence, f.Next)
				}
				for _, f := range facts {
					f.check(s, c.tasks[0].name)
				}
				if v.cause != "" {
					require.NotEmpty(t, report.Findings)
					require.Regexp(t, pattern(v.cause), report.Findings[0].Sentence)
				}
			}
			if v.actual == "" {
				require.Contains(t, v.want, levels[0])
			} else {
				require.Equal(t, v.actual, levels[0], "the wanted levels are %v", v.want)
			}
			require.Equal(t, slices.Repeat(levels[:1], len(levels)), levels, "the level is steady")
		})
	}
}

// A graph that was planned for 18:00 is on time while it runs, and late if StartWithin has passed since then.
func TestStartWithinCountsFromThePlannedTimeOfTheJobsInAfter(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s, c := newScene(t), &script{now: tuesday(18, 20)}
	parentNotDue(c)
	for _, since := range []time.Duration{30 * time.Second, 5 * time.Minute, 10 * time.Minute} {
		s.play(c, tuesday(18, 0)+since)
		report := s.verdict()
		require.Equal(t, health.OK, report.Level, "%v: %s", since, report.Heading)
	}
	c.tasks[2].startWithin = 9 * time.Minute
	s.play(c, tuesday(18, 10))
	require.Equal(t, "Act now: send_summary is behind", s.verdict().Heading)
}

// The manual names a longer StartWithin as the way to declare that an import or the work of a schedule can wait.
func TestALongerStartWithinEndsThePage(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	for want, write := range map[health.Level]func(*script) []fact{health.OK: longSequence, health.Watch: outgrownTimeout} {
		c := &script{now: tuesday(14, 0)}
		write(c)
		c.tasks[0].startWithin = 24 * time.Hour
		s.play(c, c.now)
		require.Equal(t, want, s.verdict().Level)
	}
}

// A fact is a number that the description of a situation states. In its query, the view "jobs" has the jobs of the script's first task,
// "hour" has the last hour of its figures, and "clock" has the time of the script.
type fact struct {
	query    string
	from, to float64
}

func (f fact) check(s *scene, task string) {
	have := harness.Ask[float64](s.Rig, `
		with clock as (select max(seen_at) as t from rebase.workers),
		jobs as (select * from rebase.jobs, clock where task = $1),
		hour as (select * from rebase.activity where span = 60 and task = $1)
		select (`+f.query+`)::float8`, task)
	require.True(s.t, f.from <= have && have <= f.to, "%s is %v, and not %v to %v", f.query, have, f.from, f.to)
}

const (
	areDue     = `status = 'pending' and run_at <= t`
	areLater   = `status = 'pending' and run_at > t`
	areRunning = `status = 'running'`
	areOpen    = `finished_at is null`
)

func jobsThat(where string, from, to float64) fact {
	return fact{`select count(*) from jobs where ` + where, from, to}
}

// minutesSince is the age of the time that an aggregate returns.
func minutesSince(aggregate, where string, from, to float64) fact {
	return fact{`select extract(epoch from min(t) - ` + aggregate + `) / 60 from jobs where ` + where, from, to}
}

// otherTraffic adds a healthy task with a worker of its own.
func (c *script) otherTraffic(from time.Duration, perMinute int) {
	t := c.task("send_mail", time.Minute, time.Minute, c.hire(1, 10))
	t.sample(perMinute, from, c.end(), float64(perMinute), taking(time.Second))
}

func taking(d time.Duration) func(int, *scriptJob) {
	return func(_ int, j *scriptJob) { j.succeeds(j.created, d) }
}

func inLanes(lanes int, fate func(int, *scriptJob)) func(int, *scriptJob) {
	return func(n int, j *scriptJob) {
		j.lane = fmt.Sprint("customer-", 1+n*11%lanes)
		fate(n, j)
	}
}

var defaultBackoffs = []time.Duration{time.Second, 5 * time.Second}

// Since 05:00, one of 300 endpoints answers its 200 events an hour with 404. The others get 1,000 an hour, of which 99.9 % are delivered.
func endpointSwitchedOff(c *script) []fact {
	t := c.task("deliver_webhook", time.Minute, 30*time.Second, c.hire(2, 10))
	t.sample(16, monday(14, 0), tuesday(12, 0), 999./60, inLanes(299, taking(6*time.Second)))
	t.flow(tuesday(12, 0), c.end(), 999./60, inLanes(299, taking(6*time.Second)))
	t.flow(monday(14, 0), c.end(), 1./60, inLanes(299, func(_ int, j *scriptJob) {
		j.dies(j.created, 2*time.Second, "status 500", 30*time.Second, time.Minute)
	}))
	t.sample(5, monday(14, 0), tuesday(5, 0), 200./60, func(_ int, j *scriptJob) {
		j.lane = "gone"
		j.succeeds(j.created, 6*time.Second)
	})
	t.flow(tuesday(5, 0), c.end(), 200./60, func(_ int, j *scriptJob) {
		j.lane = "gone"
		j.dies(j.created, 2*time.Second, "status 404", 30*time.Second, time.Minute)
	})
	return []fact{jobsThat(`dead and lane = 'gone'`, 1790, 1800), jobsThat(areLater, 4, 6), jobsThat(areRunning, 1, 3), jobsThat(areDue, 0, 1),
		{`select count(distinct lane) from jobs`, 300, 300}, {`select sum(dead) / sum(dead + succeeded) from hour`, 0.16, 0.18}}
}

// The database was away from 13:44 to 13:50. The 24 running jobs ran again, and the 1,800 that producers then flushed were cleared by 13:53.
func afterFailover(c *script) []fact {
	const usual, hurried = 4800 * time.Millisecond, 2600 * time.Millisecond
	away, back := tuesday(13, 44), tuesday(13, 50)
	t := c.task("sync_order", 2*time.Minute, time.Minute, c.hire(4, 10))
	slots := slices.Repeat(slotPool{back}, 40)
	ordinary := func(_ int, j *scriptJob) {
		r := j.runAt(j.created, j.created+600*time.Millisecond, usual, "succeeded", "")
		if j.created > away || r.end <= away {
			return
		}
		if r.start > away {
			j.runs = nil
		} else {
			r.outcome, r.text, r.end = "crashed", "the worker stopped renewing its lease while it held the job", back
		}
		slots.serve(j, j.created, hurried)
	}
	t.sample(300, monday(14, 0), tuesday(13, 42), 300, ordinary)
	t.flow(tuesday(13, 42), away, 300, ordinary)
	for range 1800 {
		slots.serve(t.add(back), back, hurried)
	}
	t.flow(back, tuesday(13, 53), 300, func(_ int, j *scriptJob) { slots.serve(j, j.created, hurried) })
	t.flow(tuesday(13, 53), c.end(), 300, ordinary)
	return []fact{jobsThat(`runs = 2 and status = 'succeeded'`, 24, 24), jobsThat(areDue, 3, 3), jobsThat(`dead`, 0, 0),
		minutesSince(`max(started_at)`, `started_at > run_at + interval '1 s'`, 6.9, 7.2), {`select max(longest_wait) / 60 from hour`, 6, 6.1}}
}

// polls adds snoozes of a minute for as long as pending reports true, and then a success.
func (j *scriptJob) polls(pending func(at time.Duration) bool) {
	due := j.created
	for pending(due) {
		due = j.run(due, 200*time.Millisecond, "snoozed", "").end + time.Minute
	}
	j.succeeds(due, 200*time.Millisecond)
}

// 120 jobs arrive in an hour, and each succeeds after 20 to 70 snoozes of a minute.
func pollingBySnooze(c *script) []fact {
	t := c.task("await_export", 2*time.Minute, 30*time.Second, c.hire(1, 10))
	fate := func(n int, j *scriptJob) {
		j.polls(func(time.Duration) bool { return len(j.runs) < 20+n*20%51 })
	}
	t.sample(10, monday(13, 0), tuesday(11, 0), 2, fate)
	t.flow(tuesday(11, 0), c.end(), 2, fate)
	c.otherTraffic(monday(14, 0), 10)
	return []fact{jobsThat(areOpen, 86, 94), minutesSince(`min(created_at)`, areOpen, 62, 70),
		{`select sum(runs) from hour`, 5300, 5600}, {`select sum(succeeded) from hour`, 114, 124}, {`select sum(retried + dead) from hour`, 0, 0}}
}

// A bug killed 6,000 jobs on Monday from 16:00 to 18:00, and an operator retried them at 13:50. 20 slots finish 370 a minute, and 30 new
// jobs arrive. The script has half of each number.
func replayedDeadLetters(c *script) []fact {
	const takes = 20 * time.Minute / 370
	replay := tuesday(13, 50)
	t := c.task("index_document", 30*time.Minute, 2*time.Minute, c.hire(1, 10))
	slots := make(slotPool, 10)
	t.sample(15, monday(14, 0), monday(16, 0), 15, taking(takes))
	t.flow(monday(16, 0), monday(18, 0), 25, func(_ int, j *scriptJob) {
		j.dies(j.created, time.Second, "nil pointer dereference", defaultBackoffs...)
		slots.serve(j, replay, takes)
	})
	t.sample(15, monday(18, 0), tuesday(13, 0), 15, taking(takes))
	t.flow(tuesday(13, 0), replay, 15, taking(takes))
	t.flow(replay, c.end(), 15, func(_ int, j *scriptJob) { slots.serve(j, j.created, takes) })
	return []fact{jobsThat(`status = 'succeeded' and runs = 4`, 1840, 1850), jobsThat(areOpen+` and jsonb_array_length(history) = 3`, 1150, 1160),
		jobsThat(areDue+` and runs = 0`, 150, 150), jobsThat(areRunning, 10, 10), jobsThat(`dead`, 0, 0), minutesSince(`min(run_at)`, areDue, 10, 10)}
}

// At 13:10, 9,000 jobs of half a second entered one sequence. 200 other sequences are up to date. The script has half as many jobs, which
// take twice as long.
func longSequence(c *script) []fact {
	t := c.task("apply_entry", time.Minute, 30*time.Second, c.hire(2, 16))
	others := func(n int, j *scriptJob) {
		j.sequence = fmt.Sprint("ledger-", n%200)
		j.succeeds(j.created, 500*time.Millisecond)
	}
	t.sample(20, monday(14, 0), tuesday(13, 0), 20, others)
	t.flow(tuesday(13, 0), c.end(), 20, others)
	imported := tuesday(13, 10) - 300*time.Millisecond
	due := imported
	for range 4500 {
		j := t.add(imported)
		j.sequence = "ledger-import"
		due = j.succeeds(due, time.Second-prompt).end
	}
	return []fact{jobsThat(areLater, 1499, 1499), jobsThat(areRunning, 1, 2), minutesSince(`min(created_at)`, areOpen, 50, 50.1),
		{`select count(distinct sequence) from rebase.conditions`, 201, 201}}
}

// Each night at 02:00, a planner creates a job for 18:00, 800 jobs that wait for it, and one that waits for those.
func parentNotDue(c *script) []fact {
	crew := c.hire(2, 8)
	statements := c.task("build_statement", 15*time.Minute, 10*time.Minute, crew)
	books := c.task("close_books", 15*time.Minute, 10*time.Minute, crew)
	summaries := c.task("send_summary", 15*time.Minute, 10*time.Minute, crew)
	slots := make(slotPool, 16)
	for _, planned := range []time.Duration{monday(2, 0), tuesday(2, 0)} {
		parent := books.add(planned)
		parent.awaited = true
		closed := slots.serve(parent, planned+16*time.Hour, time.Minute).end
		var all []*scriptJob
		for range 800 {
			j := statements.add(planned)
			j.after, j.awaited = []*scriptJob{parent}, true
			slots.serve(j, closed, 12*time.Second)
			all = append(all, j)
		}
		summary := summaries.add(planned)
		summary.after = all
		slots.serve(summary, slices.Max(slots), time.Minute)
	}
	c.otherTraffic(monday(14, 0), 10)
	return []fact{jobsThat(areLater+` and runs = 0`, 800, 800), minutesSince(`min(created_at)`, areOpen, 720, 720),
		{`select count(*) from rebase.conditions where parked`, 801, 801}, minutesSince(`max(finished_at)`, `true`, 1188, 1190)}
}

// A task had 14 jobs in 9 lanes. The last three are the same bad file of one customer, and are dead.
func badUpload(c *script) []fact {
	t := c.task("import_csv", 5*time.Minute, 10*time.Minute, c.hire(1, 10))
	for n := range 11 {
		inLanes(9, taking(20*time.Second))(n, t.add(tuesday(11, 30)-time.Duration(n)*2*time.Hour))
	}
	for _, minute := range []int{35, 41, 48} {
		j := t.add(tuesday(13, minute))
		j.lane, j.payload = "customer-4", 0
		j.dies(j.created, time.Second, "line 12: wrong number of fields", defaultBackoffs...)
	}
	c.otherTraffic(monday(14, 0), 10)
	return []fact{jobsThat(`true`, 14, 14), jobsThat(`dead and attempts = 3`, 3, 3), jobsThat(areOpen, 0, 0), {`select count(distinct lane) from jobs`, 9, 9}}
}

// An operator paused a task at 13:48, and 40 jobs a minute still arrive.
func freshPause(c *script) []fact {
	paused := tuesday(13, 48)
	t := c.task("sync_warehouse", 10*time.Minute, 2*time.Minute, c.hire(2, 8))
	c.paused = map[string]time.Duration{t.name: paused}
	t.sample(40, monday(14, 0), tuesday(13, 30), 40, taking(time.Second))
	t.flow(tuesday(13, 30), paused, 40, taking(time.Second))
	t.flow(paused, c.end(), 40, func(_ int, j *scriptJob) { j.runAt(j.created, c.end(), time.Second, "succeeded", "") })
	c.otherTraffic(monday(14, 0), 10)
	return []fact{jobsThat(areDue, 480, 480), minutesSince(`min(run_at)`, areDue, 11.9, 12), jobsThat(areRunning, 0, 0)}
}

// 2,400 schedules fire on each hour, and 40 slots need 5 minutes for their jobs. It is 14:02.
func hourlyHerd(c *script) []fact {
	c.now = tuesday(14, 2) + 100*time.Millisecond
	t := c.task("refresh_dashboard", 10*time.Minute, time.Minute, c.hire(4, 10))
	for hour := monday(14, 0); hour <= c.now; hour += time.Hour {
		t.weight = 40
		if hour == tuesday(14, 0) || *everyJob {
			t.weight = 1
		}
		slots := make(slotPool, 40/t.weight)
		for n := range 2400 / t.weight {
			j := t.add(hour)
			j.schedule = fmt.Sprint("customer-", n)
			slots.serve(j, hour, 5*time.Second)
			if hour == tuesday(14, 0) {
				c.schedules = append(c.schedules, &scriptSchedule{every: time.Hour, last: j})
			}
		}
	}
	return []fact{jobsThat(`status = 'succeeded' and slot > t - interval '1 hour'`, 960, 960), jobsThat(areRunning, 40, 40), jobsThat(areDue, 1400, 1400),
		minutesSince(`min(run_at)`, areDue, 2, 2.1), {`select count(*) from rebase.schedules`, 2400, 2400}}
}

// 500 workflows an hour await a signal for 4 hours, and 8 % get it. The others sleep for 20 hours and complete. The script has a quarter.
func abandonedCarts(c *script) []fact {
	t := c.task("abandoned_cart", 5*time.Minute, time.Minute, c.hire(1, 10))
	t.perStep = true
	fate := func(n int, j *scriptJob) {
		wait := j.wait(j.created, "awaits", "purchased", 4*time.Hour)
		if n%25 == 3 || n%25 == 16 {
			j.succeeds(wait.end+time.Duration(5+n*7%170)*time.Minute, time.Second)
			return
		}
		j.succeeds(j.wait(wait.deadline, "sleeps", "a day later", 20*time.Hour).deadline, time.Second)
	}
	t.sample(10, monday(-2, 0), monday(12, 0), 125./60, fate)
	t.flow(monday(12, 0), c.end(), 125./60, fate)
	c.otherTraffic(monday(14, 0), 10)
	const open = `select count(*) from rebase.steps where kind = 'wait' and value is null and `
	return []fact{{open + `not sleeps`, 465, 485}, {open + `sleeps`, 2290, 2310}, minutesSince(`min(created_at)`, areOpen, 1435, 1441), jobsThat(`dead`, 0, 0)}
}

// Since 13:30, one of six workers takes half of all attempts and fails them in 5 ms. The script has a third of the 600 jobs a minute.
func brokenWorker(c *script) []fact {
	crew := c.hire(6, 10)
	t := c.task("render_invoice", 2*time.Minute, time.Minute, crew)
	t.sample(200, monday(14, 0), tuesday(13, 30), 200, taking(4*time.Second))
	for _, at := range []time.Duration{monday(17, 0), tuesday(9, 0)} {
		t.add(at).dies(at, 4*time.Second, "unknown currency", defaultBackoffs...)
	}
	chance := rand.New(rand.NewPCG(1, 1))
	t.flow(tuesday(13, 30), c.end(), 200, func(n int, j *scriptJob) {
		due := j.created
		for _, backoff := range []time.Duration{time.Second, 5 * time.Second, 0} {
			r := j.succeeds(due, 4*time.Second)
			r.worker = crew[n%5]
			switch {
			case chance.IntN(2) == 0:
				r.worker, r.outcome, r.text, r.end = crew[5], "failed", "no space left on device", r.start+5*time.Millisecond
			case chance.IntN(1000) == 0:
				r.outcome, r.text = "failed", "connection reset by peer"
			default:
				return
			}
			due = r.end + backoff
		}
		j.runs[2].outcome = "dead"
	})
	return []fact{jobsThat(`dead and locked_by = 'worker-6'`, 700, 800), jobsThat(areDue, 0, 2),
		{`select sum(retried + dead) / sum(runs) from hour, clock where start >= t - interval '30 min'`, 0.48, 0.52}}
}

// Since 13:35, each delivery to each endpoint fails with one error. The script has a third of the 400 events a minute.
func proxyDown(c *script) []fact {
	const refused = "proxyconnect: connection refused"
	down := tuesday(13, 35)
	t := c.task("deliver_webhook", time.Minute, 30*time.Second, c.hire(2, 10))
	t.attempts = 12
	t.sample(132, monday(14, 0), tuesday(13, 30), 132, inLanes(300, taking(300*time.Millisecond)))
	t.flow(tuesday(13, 30), down, 132, inLanes(300, taking(300*time.Millisecond)))
	t.sample(4, monday(14, 0), down-time.Minute, 1.33, inLanes(300, func(_ int, j *scriptJob) {
		j.succeeds(j.run(j.created, time.Second, "failed", "status 503").end+30*time.Second, time.Second)
	}))
	t.flow(down, c.end(), 400./3, inLanes(280, func(_ int, j *scriptJob) {
		j.dies(j.created, 2*time.Millisecond, refused, 30*time.Second, 90*time.Second, 4*time.Minute, 12*time.Minute, 30*time.Minute,
			time.Hour, 2*time.Hour, 3*time.Hour, 4*time.Hour, 6*time.Hour, 7*time.Hour)
	}))
	c.otherTraffic(monday(14, 0), 10)
	return []fact{jobsThat(areLater+` and attempts between 1 and 5`, 3325, 3334), jobsThat(`dead`, 0, 0), jobsThat(areDue, 0, 3),
		{`select count(distinct lane) from jobs where ` + areOpen, 280, 280}, {`select max(attempts) from jobs`, 5, 5}}
}

// 100 jobs an hour succeeded within 5 snoozes of a minute. Since 08:00, none has finished.
func endlessSnoozes(c *script) []fact {
	t := c.task("confirm_payout", 2*time.Minute, 30*time.Second, c.hire(1, 10))
	t.flow(monday(14, 0), c.end(), 100./60, func(n int, j *scriptJob) {
		j.polls(func(at time.Duration) bool { return len(j.runs) <= n%5 || at >= tuesday(8, 0) && at < c.end() })
	})
	c.otherTraffic(monday(14, 0), 10)
	return []fact{jobsThat(areOpen, 600, 608), {`select max(runs) from jobs`, 355, 366}, minutesSince(`max(finished_at)`, `true`, 359, 362), jobsThat(`last_error is not null`, 0, 0)}
}

// 600 workflows an hour await a signal for 30 minutes, and fail without it. 97 % got it within 2 minutes, and none has since 12:30.
func signalsStopped(c *script) []fact {
	stopped := tuesday(12, 30)
	t := c.task("fulfil_order", time.Minute, time.Minute, c.hire(1, 10))
	t.perStep = true
	order := func(paid bool) func(int, *scriptJob) {
		return func(_ int, j *scriptJob) {
			wait := j.wait(j.created, "awaits", "payment_confirmed", 30*time.Minute)
			if sent := wait.end + 100*time.Second; paid && sent < stopped {
				j.succeeds(sent, time.Second)
				return
			}
			j.dies(wait.deadline, 10*time.Millisecond, "the payment was not confirmed in time", defaultBackoffs...)
		}
	}
	t.sample(10, monday(14, 0), tuesday(12, 0), 9.7, order(true))
	t.flow(tuesday(12, 0), c.end(), 9.7, order(true))
	t.flow(monday(14, 0), c.end(), 0.3, order(false))
	c.otherTraffic(monday(14, 0), 10)
	return []fact{jobsThat(areOpen, 298, 303), jobsThat(`dead and created_at > t - interval '90 min'`, 597, 601), minutesSince(`max(finished_at)`, `not dead`, 89.9, 91)}
}

// Since 13:20, each job enqueues two more. Instead of 50 a minute, 12,000 arrive, and 50 slots finish 6,000. The script has a twenty-fifth.
func breedingJob(c *script) []fact {
	t := c.task("sync_contact", 5*time.Minute, time.Minute, c.hire(1, 2))
	slots := make(slotPool, 2)
	t.sample(2, monday(14, 0), tuesday(13, 20), 2, taking(500*time.Millisecond))
	bred := func(n int, j *scriptJob) {
		if n%100 != 0 {
			j.payload = n % 12
		}
		slots.serve(j, j.created, 500*time.Millisecond)
	}
	for minute := range 10 {
		t.flow(tuesday(13, 20+minute), tuesday(13, 21+minute), float64(max(240>>(9-minute), 3)), bred)
	}
	t.flow(tuesday(13, 30), c.end(), 480, bred)
	return []fact{jobsThat(areDue, 7190, 7210), minutesSince(`min(run_at)`, areDue, 14.9, 15.1), jobsThat(areRunning, 2, 2),
		jobsThat(`finished_at > t - interval '1 min'`, 238, 242)}
}

// Since 09:00, a lane with 300 jobs an hour has a rate of 10 an hour. The other 150 lanes are on time.
func mistypedRate(c *script) []fact {
	t := c.task("send_receipt", 5*time.Minute, 30*time.Second, c.hire(4, 10))
	rate := &scriptRate{task: t.name, lane: "acme", since: tuesday(9, 3), interval: 6 * time.Minute}
	c.laneRate = rate
	t.sample(60, monday(14, 0), tuesday(13, 40), 60, inLanes(150, taking(5*time.Second)))
	t.flow(tuesday(13, 40), c.end(), 60, inLanes(150, taking(5*time.Second)))
	t.sample(5, monday(14, 0), tuesday(9, 0), 5, func(_ int, j *scriptJob) {
		j.lane = rate.lane
		j.succeeds(j.created, 5*time.Second)
	})
	t.flow(tuesday(9, 0), c.end(), 5, func(n int, j *scriptJob) {
		j.lane = rate.lane
		j.runAt(j.created, rate.since+time.Duration(n)*rate.interval, 5*time.Second, "succeeded", "")
	})
	return []fact{jobsThat(areDue+` and lane = 'acme'`, 1450, 1450), minutesSince(`min(run_at)`, areDue, 289, 290), jobsThat(areRunning, 5, 5),
		{`select count(distinct lane) from jobs`, 151, 151}}
}

// At 13:42, 24 healthy exports of 40 to 50 minutes took all slots, which they share with 30 login codes a minute.
func slowNeighbour(c *script) []fact {
	taken := tuesday(13, 42)
	crew := c.hire(2, 12)
	codes := c.task("send_login_code", 30*time.Second, 10*time.Second, crew)
	exports := c.task("export_account", 2*time.Hour, 90*time.Minute, crew)
	slots := make(slotPool, 24)
	for n := range 10 {
		taking(time.Duration(40+n)*time.Minute)(n, exports.add(tuesday(1+n, 7*n)))
	}
	for n := range 24 {
		slots.serve(exports.add(taken), taken, time.Duration(40+n%11)*time.Minute)
	}
	codes.sample(30, monday(14, 0), tuesday(13, 0), 30, taking(200*time.Millisecond))
	codes.flow(tuesday(13, 0), taken, 30, taking(200*time.Millisecond))
	codes.flow(taken, c.end(), 30, func(_ int, j *scriptJob) { slots.serve(j, j.created, 200*time.Millisecond) })
	return []fact{jobsThat(areDue, 540, 540), minutesSince(`max(started_at)`, `true`, 18, 18.1), {`select count(*) from rebase.jobs where ` + areRunning, 24, 24}}
}

// For two days, a task got 80 to 300 jobs a minute, and since 12:45 none. The other tasks get their usual jobs.
func silentProducer(c *script) []fact {
	t := c.task("process_order", time.Minute, time.Minute, c.hire(2, 10))
	byHour := []int{120, 100, 80, 80, 80, 90, 110, 150, 190, 220, 230, 240, 240, 250, 250, 250, 260, 280, 300, 300, 280, 240, 190, 150}
	for hour := -34; hour <= 12; hour++ {
		perMinute := byHour[(hour+48)%24]
		t.sample(perMinute, tuesday(hour, 0), min(tuesday(hour+1, 0), tuesday(12, 40)), float64(perMinute), taking(time.Second))
	}
	t.flow(tuesday(12, 40), tuesday(12, 45), 240, taking(time.Second))
	c.otherTraffic(tuesday(-34, 0), 10)
	return []fact{minutesSince(`max(created_at)`, `true`, 75, 75.1), minutesSince(`min(created_at)`, `true`, 2879, 2880), jobsThat(`status <> 'succeeded'`, 0, 0)}
}

// A job of 01:00 succeeded on Sunday after 29 min 20 s. On Monday and today, all its attempts timed out. It is 04:30.
func outgrownTimeout(c *script) []fact {
	c.now = tuesday(4, 30)
	t := c.task("compact_audit_log", time.Hour, 30*time.Minute, c.hire(1, 10))
	j := t.add(monday(1-24, 0))
	j.schedule = t.name
	j.succeeds(j.created, 29*time.Minute+20*time.Second)
	for _, slot := range []time.Duration{monday(1, 0), tuesday(1, 0)} {
		j = t.add(slot)
		j.schedule = t.name
		j.dies(slot, t.timeout, "attempt timed out after 30m0s", defaultBackoffs...)
	}
	c.schedules = []*scriptSchedule{{every: 24 * time.Hour, last: j}}
	c.otherTraffic(c.now-52*time.Hour, 128)
	return []fact{jobsThat(`dead and attempts = 3`, 2, 2), {`select max(id) from rebase.jobs`, 399_000, 401_000},
		{`select extract(epoch from next_run_at - t) / 3600 from rebase.schedules, clock`, 20.5, 20.5}}
}

// 200 jobs an hour had a delay of an hour. Since Monday at 18:00, it is 1,000 hours.
func wrongUnit(c *script) []fact {
	t := c.task("send_survey", 30*time.Minute, 30*time.Second, c.hire(1, 10))
	t.flow(monday(13, 0), monday(18, 0), 200./60, func(_ int, j *scriptJob) { j.succeeds(j.created+time.Hour, time.Second) })
	t.flow(monday(18, 0), c.end(), 200./60, func(_ int, j *scriptJob) { j.succeeds(j.created+1000*time.Hour, time.Second) })
	c.otherTraffic(monday(14, 0), 10)
	return []fact{jobsThat(`run_at > t + interval '40 days'`, 4000, 4000), minutesSince(`max(finished_at)`, `true`, 1140, 1141), jobsThat(areDue, 0, 0)}
}
