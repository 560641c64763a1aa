// How long scrapes share a result by default. Each replica of a service has a Collector, and they share nothing. So in a
// large queue, each of them spends only a small part of its time on reading. A small queue can also answer slowly, over
// a long network or while the pool is busy. That costs the server nothing, so its results stay fresh.

package prom

import "time"

const (
	shortestAge = 5 * time.Second
	// longestAge is below a minute, so that each scrape reads the queue if Prometheus scrapes once a minute.
	longestAge = 50 * time.Second
	verdictAge = 30 * time.Second

	// restFactor is the ratio of the time for which scrapes share a result to the time that it took.
	restFactor = 200
	// largeQueue is the number of unfinished jobs and limits from which that ratio applies.
	largeQueue = 1000
)

// sharedFor returns the time for which scrapes share the answer if MaxAge is zero.
func (a *answer) sharedFor() time.Duration {
	rows := 0
	for i := range a.tasks {
		t := &a.tasks[i]
		rows += t.Ready + t.Scheduled + t.Running + t.ClaimedAhead + len(t.Limits)
	}
	if rows < largeQueue {
		return shortestAge
	}
	took := a.took
	if a.verdict != nil {
		took += a.verdict.took
	}
	return min(max(restFactor*took, shortestAge), longestAge)
}

// needsVerdictLocked reports whether the scrape must read a new verdict. It reuses the previous one for verdictAge,
// unless that verdict would be more than a minute old while scrapes still share the answer.
func (c *Collector) needsVerdictLocked() bool {
	if c.last.verdict == nil || c.maxAge < 0 {
		return true
	}
	age := time.Since(c.last.verdict.at)
	outlasts := c.maxAge == 0 && age+c.last.sharedFor() > time.Minute
	return age >= verdictAge || outlasts
}
