package health_test

// Twenty more situations for the test in situations_test.go, whose rules apply. The wanted levels are model-labelled: a language model
// invented the situations and chose their levels from the manual's claim alone. StartWithin and Timeout are set as the manual asks.

import (
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/webhook"
)

var secondSituations = []labelled{
	{name: "a payroll under a rate", want: onlyWell, write: payroll},
	{name: "a rolling deploy", want: onlyWell, write: rollingDeploy},
	{name: "the largest endpoint is down", want: wellOrWatch, write: largestEndpointDown},
	{name: "long transcodes fill the fleet", want: onlyWell, write: longTranscodes},
	{name: "approvals over the holidays", want: onlyWell, write: holidays},
	{name: "a blip has healed", want: onlyWell, write: healedBlip},
	{name: "a planned pause has just ended", want: wellOrWatch, write: liftedPause},
	{name: "one hot sequence", want: onlyWell, write: hotSequence},
	{name: "a batch polls by snooze", want: onlyWell, write: pollingBatch},
	{name: "one run of an hourly schedule has failed", want: wellOrWatch, write: oneFailedRun},

	{name: "a deploy has left out a task", want: onlyAct, write: taskLeftOut, cause: "No live worker serves task “invoice”"},
	{name: "an expired credential and a long backoff", want: onlyAct, write: expiredCredential, cause: "sync: ~status 401"},
	{name: "one of two hosts has a full disk", want: onlyAct, write: fullDisk, cause: "thumbnail: ~no space left"},
	{name: "deadlocked handlers", want: onlyAct, write: deadlock, cause: "report: 8 jobs are running without an end"},
	{name: "workers run out of memory in turn", want: onlyAct, write: outOfMemory, cause: "workers have started and died"},
	{name: "a priority starves a task", want: onlyAct, write: starved, cause: `waits for the jobs of task "notify"`},
	{name: "a lane may start one job an hour", want: onlyAct, write: oneJobAnHour, cause: `the rate of lane "acme"`},
	{name: "our name server is broken", want: onlyAct, write: brokenDNS, cause: "dns~ 25 endpoints"},
	{name: "a broken flag makes each job snooze", want: onlyAct, write: brokenFlag, cause: "provision: ~has run 90 times"},
	{name: "a schedule has stopped", want: onlyAct, write: stoppedSchedule, cause: "No worker fires schedule “settle”"},
}

func (c *script) ago(minutes int) time.Duration { return c.now - time.Duration(minutes)*time.Minute }

// wasHealthy adds jobs of a second, from a day ago until a time.
func (t *scriptTask) wasHealthy(until time.Duration, perMinute float64, lanes int) {
	fate := taking(time.Second)
	if lanes > 0 {
		fate = inLanes(lanes, fate)
	}
	t.sample(int(10*perMinute), t.ago(24*60), until-20*time.Minute, perMinute, fate)
	t.flow(until-20*time.Minute, until, perMinute, fate)
}

// neverStarts is the fate of a job that still waits at the end of the script.
func neverStarts(_ int, j *scriptJob) {
	j.runAt(j.created, j.task.end(), time.Second, "succeeded", "")
}

func anyJobsThat(where string, from, to float64) fact {
	return fact{`select count(*) from rebase.jobs, clock where ` + where, from, to}
}

// 1,500 jobs arrived 50 minutes ago, and their task has a rate of 10 a minute.
func payroll(c *script) []fact {
	t := c.task("payslip", 3*time.Hour, time.Minute, c.hire(1, 10))
	t.spacing = 6 * time.Second
	for n := range 1500 {
		t.add(c.ago(50)).runAt(c.ago(50), c.ago(50)+prompt+time.Duration(n)*t.spacing, time.Second, "succeeded", "")
	}
	return []fact{jobsThat(areDue, 1000, 1000), jobsThat(`status = 'succeeded'`, 500, 500), minutesSince(`min(run_at)`, areDue, 50, 50)}
}

// Four workers have stopped and were replaced within 8 minutes. 20 jobs a minute flow, and 6 have been due for 10 s.
func rollingDeploy(c *script) []fact {
	t := c.task("mail", 5*time.Minute, time.Minute, c.hire(4, 10))
	for n, w := range t.crew {
		c.replace(w, c.ago(8-2*n))
	}
	t.wasHealthy(c.end(), 20, 0)
	for range 6 {
		j := t.add(c.now - 10*time.Second)
		j.runAt(j.created, c.now+time.Second, time.Second, "succeeded", "")
	}
	return []fact{jobsThat(areDue, 6, 6), {`select count(*) from rebase.workers`, 4, 4},
		{`select count(*) from rebase.workers, clock where started_at >= t - interval '8 min'`, 4, 4}}
}

// One endpoint has answered 503 for 2 hours. The other two get 5 deliveries an hour.
func largestEndpointDown(c *script) []fact {
	t := c.task(webhook.Task, 5*time.Minute, 30*time.Second, c.hire(1, 10))
	t.attempts = 6
	t.wasHealthy(c.ago(120), 340./120, 1)
	t.flow(c.ago(120), c.end(), 340./120, inLanes(1, func(_ int, j *scriptJob) {
		j.dies(j.created, 100*time.Millisecond, "webhook: status 503", time.Minute, 5*time.Minute, 10*time.Minute, 30*time.Minute, time.Hour)
	}))
	t.flow(monday(14, 0), c.end(), 5./60, func(n int, j *scriptJob) {
		j.lane = fmt.Sprint("small-", n%2)
		j.succeeds(j.created, time.Second)
	})
	return []fact{jobsThat(areLater, 299, 301), jobsThat(`dead`, 39, 41), {`select sum(succeeded) from hour`, 5, 5}}
}

// 16 jobs of 2 hours arrived 70 minutes ago, and there are 4 slots.
func longTranscodes(c *script) []fact {
	t := c.task("transcode", 8*time.Hour, 3*time.Hour, c.hire(1, 4))
	slots := make(slotPool, 4)
	for range 16 {
		slots.serve(t.add(c.ago(70)), c.ago(70), 2*time.Hour)
	}
	return []fact{jobsThat(areRunning, 4, 4), jobsThat(areDue, 12, 12), minutesSince(`max(started_at)`, areRunning, 69.9, 70)}
}

// 200 workflows have awaited a signal for 9 days, and 100 began a sleep of 30 days more than 2 days ago.
func holidays(c *script) []fact {
	c.now += 7 * day
	t := c.task("approval", 5*time.Minute, time.Minute, c.hire(1, 10))
	t.perStep = true
	t.flow(c.now-9*day-200*time.Minute, c.now-9*day, 1, func(_ int, j *scriptJob) {
		j.succeeds(j.wait(j.created, "awaits", "approved", 30*day).deadline, time.Second)
	})
	t.flow(c.now-2*day-100*time.Minute, c.now-2*day, 1, func(_ int, j *scriptJob) {
		j.succeeds(j.wait(j.created, "sleeps", "a month later", 30*day).deadline, time.Second)
	})
	return []fact{jobsThat(areLater, 300, 300), {`select count(*) from rebase.steps where sleeps`, 100, 100}, minutesSince(`max(updated_at)`, `true`, 2880, 2881)}
}

// Of 30 jobs a minute, those from 14 to 9 minutes ago failed once, and succeeded 5 minutes later.
func healedBlip(c *script) []fact {
	t := c.task("charge", 10*time.Minute, 30*time.Second, c.hire(1, 10))
	t.wasHealthy(c.ago(14), 30, 0)
	t.flow(c.ago(14), c.ago(9), 30, func(_ int, j *scriptJob) {
		j.succeeds(j.run(j.created, time.Second, "failed", "provider: status 502").end+5*time.Minute, time.Second)
	})
	t.flow(c.ago(9), c.end(), 30, taking(time.Second))
	return []fact{jobsThat(`runs = 2 and status = 'succeeded'`, 150, 150), jobsThat(areOpen, 0, 1), {`select sum(retried) from hour`, 150, 150}}
}

// A pause of 3 hours ended 2 minutes ago. 6 jobs a minute arrive, and 100 finish.
func liftedPause(c *script) []fact {
	t := c.task("index", 15*time.Minute, time.Minute, c.hire(1, 10))
	slots := slices.Repeat(slotPool{c.ago(2)}, 10)
	t.wasHealthy(c.ago(182), 6.1, 0)
	t.flow(c.ago(182), c.end(), 6.1, func(_ int, j *scriptJob) { slots.serve(j, j.created, 6*time.Second) })
	return []fact{jobsThat(areDue, 895, 905), minutesSince(`min(run_at)`, areDue, 145, 180), jobsThat(`finished_at > t - interval '1 min'`, 100, 100)}
}

// 400 jobs of 6 s entered one sequence 20 minutes ago.
func hotSequence(c *script) []fact {
	t := c.task("ledger", time.Hour, time.Minute, c.hire(1, 20))
	due := c.ago(20) - time.Second
	for range 400 {
		j := t.add(c.ago(20) - time.Second)
		j.sequence = "account-7"
		due = j.succeeds(due, 6*time.Second-prompt).end
	}
	return []fact{jobsThat(areOpen, 200, 200), jobsThat(areRunning, 1, 1), minutesSince(`min(created_at)`, areOpen, 20, 20.1)}
}

// Each day, 30 jobs snooze until a report is ready after 20 minutes. Today's arrived 12 minutes ago.
func pollingBatch(c *script) []fact {
	t := c.task("export", time.Hour, time.Minute, c.hire(1, 10))
	for n := range 60 {
		j := t.add(c.ago(12 + n%2*24*60))
		j.polls(func(at time.Duration) bool { return at < j.created+20*time.Minute })
	}
	return []fact{jobsThat(areLater+` and runs = 12`, 30, 30), {`select sum(succeeded) from hour`, 0, 0}}
}

// fired adds a schedule, and n successful jobs of it. It returns the last one.
func (t *scriptTask) fired(n int, every, last time.Duration) (j *scriptJob) {
	for slot := last - time.Duration(n-1)*every; slot <= last; slot += every {
		j = t.add(slot)
		j.schedule = t.name
		j.succeeds(slot, 30*time.Second)
	}
	t.schedules = append(t.schedules, &scriptSchedule{every: every, last: j})
	return j
}

// 23 runs succeeded, and the only attempt of the next one failed 20 minutes ago.
func oneFailedRun(c *script) []fact {
	t := c.task("refresh", time.Hour, 10*time.Minute, c.hire(1, 10))
	t.attempts = 1
	last := &t.fired(24, time.Hour, c.ago(20)).runs[0]
	last.outcome, last.text = "dead", "deadlock detected"
	return []fact{jobsThat(`dead`, 1, 1), jobsThat(`status = 'succeeded'`, 23, 23), minutesSince(`max(slot)`, `dead`, 20, 20)}
}

// The worker that started 25 minutes ago does not know a task with 3 jobs a minute.
func taskLeftOut(c *script) []fact {
	old := c.hire(1, 10)
	t := c.task("invoice", 10*time.Minute, time.Minute, old)
	mail := c.task("mail", 5*time.Minute, time.Minute, old)
	c.replace(old[0], c.ago(25))
	t.crew = old
	t.wasHealthy(c.ago(25), 3, 0)
	t.flow(c.ago(25), c.end(), 3, neverStarts)
	mail.wasHealthy(c.end(), 10, 0)
	return []fact{jobsThat(areDue, 75, 75), minutesSince(`min(run_at)`, areDue, 24.8, 25), {`select count(*) from rebase.workers where tasks = '{mail}'`, 1, 1},
		{`select count(*) from rebase.workers`, 1, 1}}
}

// For 20 minutes, each of 10 jobs a minute has failed. The backoff is 30 minutes.
func expiredCredential(c *script) []fact {
	t := c.task("sync", 15*time.Minute, time.Minute, c.hire(1, 10))
	t.wasHealthy(c.ago(20), 10, 0)
	t.flow(c.ago(20), c.end(), 10, func(_ int, j *scriptJob) { j.dies(j.created, time.Second, "status 401", 30*time.Minute, time.Hour) })
	c.otherTraffic(c.ago(120), 10)
	return []fact{jobsThat(areLater+` and attempts = 1`, 200, 200), jobsThat(areDue, 0, 0), jobsThat(`dead`, 0, 0)}
}

// For 30 minutes, one of two workers has taken most attempts and failed them. 8 of 20 jobs a minute use up their attempts there.
func fullDisk(c *script) []fact {
	crew := c.hire(2, 10)
	t := c.task("thumbnail", 10*time.Minute, time.Minute, crew)
	t.wasHealthy(c.ago(30), 20, 0)
	t.flow(c.ago(30), c.end(), 20, func(n int, j *scriptJob) {
		j.dies(j.created, 5*time.Millisecond, "no space left on device", defaultBackoffs...)
		for i := range j.runs {
			j.runs[i].worker = crew[1]
		}
		if failures := []int{0, 3, 1, 3, 2}[n%5]; failures < 3 {
			due := j.runs[failures].due
			j.runs = j.runs[:failures]
			j.succeeds(due, time.Second).worker = crew[0]
		}
	})
	return []fact{jobsThat(`dead and locked_by = 'worker-2'`, 238, 240), jobsThat(`status = 'succeeded' and created_at > t - interval '30 min'`, 358, 360)}
}

// For 40 minutes, 8 jobs have held all slots of a worker that sends heartbeats and does not enforce their Timeout. 3 jobs a minute arrive.
func deadlock(c *script) []fact {
	t := c.task("report", 15*time.Minute, 5*time.Minute, c.hire(1, 8))
	t.wasHealthy(c.ago(40), 3, 0)
	for range 8 {
		t.add(c.ago(40)).succeeds(c.ago(40), day)
	}
	t.flow(c.ago(40), c.end(), 3, neverStarts)
	return []fact{jobsThat(areRunning, 8, 8), jobsThat(areDue, 120, 120), minutesSince(`max(started_at)`, areRunning, 39.9, 40)}
}

// Every 3 minutes, one of two workers dies with 5 jobs, and restarts. 20 jobs a minute wait for a minute and run for 30 s.
func outOfMemory(c *script) []fact {
	const takes = 30 * time.Second
	t := c.task("convert", 10*time.Minute, 2*time.Minute, c.hire(2, 10))
	for n := range 9 {
		c.workers[n].killed = true
		c.replace(c.workers[n], c.ago(22-3*n))
	}
	t.wasHealthy(c.ago(25), 20, 0)
	t.flow(c.ago(25), c.end(), 20, func(n int, j *scriptJob) {
		start := j.created + time.Minute
		r := j.runAt(j.created, start, takes, "succeeded", "")
		if w := r.worker; !w.livesAt(r.end) {
			r.outcome, r.text, r.end = "crashed", "the worker stopped renewing its lease while it held the job", w.to+5*time.Minute
			j.runAt(j.created, r.end, takes, "succeeded", "")
			t.turn = slices.Index(t.crew, w)
		}
	})
	return []fact{{`select count(*) from rebase.workers, clock where seen_at < t`, 8, 8}, jobsThat(`history @> '[{"outcome": "crashed"}]'`, 30, 30),
		minutesSince(`min(run_at)`, areDue, 0.9, 1), jobsThat(`dead`, 0, 0)}
}

// For 3 hours, jobs of a higher priority have kept all 10 slots busy. They wait for 10 s.
func starved(c *script) []fact {
	crew := c.hire(1, 10)
	t := c.task("statement", time.Hour, time.Minute, crew)
	notify := c.task("notify", 5*time.Minute, time.Minute, crew)
	notify.priority = 1
	t.wasHealthy(c.ago(181), 1./3, 0)
	t.flow(c.ago(180), c.end(), 1./3, neverStarts)
	busy := func(_ int, j *scriptJob) {
		j.runAt(j.created, j.created+10*time.Second, 30*time.Second, "succeeded", "")
	}
	notify.sample(20, c.ago(181), c.ago(20), 20, busy)
	notify.flow(c.ago(20), c.end(), 20, busy)
	return []fact{jobsThat(areDue, 60, 60), minutesSince(`min(run_at)`, areDue, 178, 180), anyJobsThat(areRunning+` and task = 'notify'`, 10, 10)}
}

// For 2 hours, one lane has had a rate of one job an hour. 20 other lanes flow.
func oneJobAnHour(c *script) []fact {
	t := c.task("import", 30*time.Minute, time.Minute, c.hire(1, 10))
	rate := &scriptRate{task: t.name, lane: "acme", since: c.ago(122), interval: time.Hour}
	c.laneRate = rate
	t.wasHealthy(c.end(), 10, 20)
	t.flow(c.ago(123), c.end(), 153./123, func(n int, j *scriptJob) {
		j.lane = rate.lane
		j.runAt(j.created, rate.since+time.Duration(n)*rate.interval, time.Second, "succeeded", "")
	})
	return []fact{jobsThat(areDue+` and lane = 'acme'`, 150, 150), minutesSince(`min(run_at)`, areDue, 119, 121), {`select count(distinct lane) from jobs`, 21, 21}}
}

// For 20 minutes, each delivery to each of 25 endpoints has failed. The backoffs are the default ones.
func brokenDNS(c *script) []fact {
	t := c.task(webhook.Task, 5*time.Minute, 30*time.Second, c.hire(1, 10))
	t.attempts = 8
	t.wasHealthy(c.ago(20), 12.5, 25)
	t.flow(c.ago(20), c.end(), 12.5, inLanes(25, func(_ int, j *scriptJob) {
		j.dies(j.created, 5*time.Millisecond, "webhook: dns",
			10*time.Second, 2*time.Minute, 15*time.Minute, time.Hour, 6*time.Hour, 20*time.Hour, 44*time.Hour)
	}))
	return []fact{jobsThat(areLater, 249, 250), jobsThat(`dead`, 0, 0), {`select count(distinct lane) from jobs where ` + areOpen, 25, 25}}
}

// For 90 minutes, each of 2 jobs a minute has snoozed for a minute, again and again.
func brokenFlag(c *script) []fact {
	t := c.task("provision", 15*time.Minute, time.Minute, c.hire(1, 10))
	t.wasHealthy(c.ago(90), 2, 0)
	t.flow(c.ago(90), c.end(), 2, func(_ int, j *scriptJob) { j.polls(func(at time.Duration) bool { return at < c.end() }) })
	return []fact{jobsThat(areOpen, 180, 180), minutesSince(`max(finished_at)`, `true`, 90, 91), {`select max(runs) from jobs`, 89, 90}}
}

// A schedule with a period of 10 minutes last fired 55 minutes ago.
func stoppedSchedule(c *script) []fact {
	t := c.task("settle", 10*time.Minute, 2*time.Minute, c.hire(1, 10))
	t.fired(138, 10*time.Minute, c.ago(55))
	c.otherTraffic(c.ago(120), 10)
	return []fact{minutesSince(`max(slot)`, `true`, 55, 55), {`select extract(epoch from t - next_run_at) / 60 from rebase.schedules, clock`, 45, 45}}
}
