package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// An index was dropped 40 minutes ago. All jobs succeed, but each takes 30 times as long.
func TestSlowJobsThatFillAllSlotsLeadToTheirRunTimeBeforeMoreWorkers(t *testing.T) {
	t.Parallel()
	s, c := newScene(t), &script{now: tuesday(14, 0)}
	var free [2]time.Duration
	c.task("report", time.Minute, time.Minute, c.hire(1, len(free))).flow(c.now-time.Hour, c.end(), 10, func(n int, j *scriptJob) {
		start, takes := max(j.created, free[n%2]), time.Second
		if start > c.now-40*time.Minute {
			takes = 30 * time.Second
		}
		free[n%2] = start + takes
		j.runAt(j.created, start, takes, "succeeded", "")
	})
	s.play(c, c.now)
	f := s.verdict().Findings[0]
	require.Equal(t, health.Act, f.Level)
	require.Contains(t, f.Sentence, "No slot is free.")
	require.NotContains(t, f.Next, "--slots", "a limit does not help the task that holds the slots")
	require.Regexp(t, `^If the running jobs take longer than usual, .* Otherwise start more workers`, f.Next)
	require.Contains(t, runbookOf(t, f), "#the-pool-is-stuck")
}

// The same 21 jobs have been waiting for seven minutes. Each case has other runs in the figures.
func TestABacklogThatStandsStillDoesNotShrink(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opts    *rebase.EnqueueOptions
		figures string
		shrinks bool
	}{
		"all runs were before the standstill": {nil, `delete from rebase.activity where start > now() - interval '7 min'`, false},
		"only new jobs run":                   {nil, `update rebase.activity set waited = 1, longest_wait = 0.05`, false},
		"each job returns for a retry":        {nil, `update rebase.activity set succeeded = 0, retried = runs`, false},
		"only other sequences run":            {ledger(), `update rebase.activity set waited = 1, longest_wait = 0.05`, false},
		"long jobs are no standstill":         {nil, `update rebase.activity set start = start - interval '3 min', ran = 300 * runs`, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			s.EnqueueMany("post", 21, c.opts)
			s.MoveSequences()
			s.Later("7 min")
			s.Ran("post", 20, 5*time.Minute)
			s.Exec(c.figures)
			s.IdleWorker("post")
			require.Equal(t, c.shrinks, s.Stats().Tasks[0].Drain > 0)
			require.Equal(t, c.shrinks, strings.Contains(s.verdict().Findings[0].Sentence, "shrinks"))
		})
	}
}

func TestTheSentenceOnFullSlotsAccountsForAllOfThem(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.EnqueueMany("pdf", 2, nil)
	s.Enqueue("mail", nil)
	w := s.worker(3, "pdf", harness.UntilDone, nil)
	w.Register("mail", harness.UntilDone, nil)
	s.run(w)
	s.has(3, started)
	s.due("pdf", "", 4)
	require.Contains(t, s.verdict().Findings[0].Sentence, "No slot is free. Its jobs have 2 of 3, and other tasks have the rest.")
}

// holds lets a worker run n jobs of a task.
func (s *scene) holds(worker, task string, n int) {
	s.Exec(`with c as (select nextval('rebase.jobs_id_seq') as token), j as (
		insert into rebase.jobs (task, status, fence, started_at) select $2, 'running', token, now() from c, generate_series(1, $3::int) returning id, fence)
		insert into rebase.claims (token, locked_until, lease, worker, ids) select fence, now() + interval '1 hour', '1 hour', $1, array_agg(id) from j group by fence`,
		worker, task, n)
}

// addWorker adds a live worker with five slots and the limits.
func (s *scene) addWorker(id, task, limits string) {
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, limits) values ($1, 'h', array[$2], 5, '5 min', $3::text::jsonb)`,
		id, task, limits)
}

// addDeadWorker adds a worker whose last heartbeat was a day ago.
func (s *scene) addDeadWorker(id, task, limits string) {
	s.addWorker(id, task, limits)
	s.Exec(`update rebase.workers set seen_at = now() - interval '1 day' where id = $1`, id)
}

func TestAFailingTaskIsBlamedOnlyForTheWaitThatItsRunsCause(t *testing.T) {
	t.Parallel()
	waits := func(name string, seconds time.Duration) task {
		return task{TaskStats: counts{Task: name, OldestReady: seconds * time.Second}}
	}
	type tasks = []task
	s := newScene(t)
	s.IdleWorker("embed", "mail", "pdf", "sms")
	for name, c := range map[string]struct {
		embed, pdf int // the held jobs
		unstarted  bool
		others     tasks
		want       string
	}{
		"a noticeable wait":        {embed: 5, others: tasks{waits("mail", 10)}, want: " Its jobs have 5 of 5 slots, so jobs of mail have waited for 10 s."},
		"a short wait":             {embed: 5, others: tasks{waits("mail", 9)}},
		"a paused task":            {embed: 5, others: tasks{{TaskStats: counts{Task: "mail", Paused: true, OldestReady: time.Minute}}}},
		"a free slot":              {embed: 4, others: tasks{waits("mail", 10)}},
		"another task has more":    {embed: 2, pdf: 3, others: tasks{waits("mail", 10)}},
		"its jobs end immediately": {embed: 5, unstarted: true, others: tasks{waits("mail", 10)}},
		"more jobs than slots":     {embed: 7, others: tasks{waits("mail", 10)}, want: " Its jobs have 5 of 5 slots, so jobs of mail have waited for 10 s."},
		"the longest wait": {embed: 3, pdf: 2, others: tasks{waits("mail", 20), waits("pdf", 30), waits("sms", 10)},
			want: " Its jobs have 3 of 5 slots, so jobs of pdf have waited for 30 s."},
	} {
		s.Exec(`delete from rebase.claims; delete from rebase.jobs`)
		s.holds("w", "embed", c.embed)
		s.holds("w", "pdf", c.pdf)
		embed := task{TaskStats: counts{Task: "embed", OldestReady: time.Minute, Running: c.embed}, Symptoms: symptoms{Failing: 3, FailingFor: 3 * time.Minute}}
		if c.unstarted {
			embed.Running, embed.ClaimedAhead = 0, c.embed
		}
		_, rest, found := strings.Cut(s.findingOf(served(append(c.others, embed)...), health.KindRetries).Sentence, "hardly any run has succeeded.")
		require.True(t, found, name)
		require.Equal(t, c.want, rest, name)
	}
}

func TestTheAdviceNamesTheConcurrencyThatLimitsATask(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.due("pdf", "", 4)
	s.IdleWorker("pdf", "mail")
	s.addWorker("other", "sms", `{}`)
	s.holds("w", "pdf", 5)
	s.holds("w", "mail", 1)
	f := s.findingOf(s.Stats(), health.KindBehind)
	require.Contains(t, f.Sentence, "No slot is free. Its jobs have 5 of 5.")
	require.Contains(t, f.Next, "raise their Concurrency.")

	s.addWorker("limited", "pdf", `{"pdf": {"slots": 2}}`)
	s.holds("limited", "pdf", 2)
	f = s.findingOf(s.Stats(), health.KindBehind)
	require.Contains(t, f.Sentence, "No slot is free.")
	require.Contains(t, f.Next, "raise the Concurrency in the task's options.")
}

func TestOutputIsBlamedOnceAndOnlyIfItSlowsALiveWorkerOfTheTask(t *testing.T) {
	t.Parallel()
	const slowed = `update rebase.workers set slowed_by = 'build' where id <> 'a'`
	s := newScene(t)
	s.due("mail", "", 4)
	s.addWorker("a", "mail", `{}`)
	s.addDeadWorker("b", "mail", `{}`)
	s.addWorker("c", "pdf", `{}`)
	s.Exec(slowed)
	require.NotContains(t, s.verdict().Findings[0].Sentence, "output")

	s.addWorker("d", "mail", `{}`)
	s.Exec(slowed)
	s.due("pdf", "", 2)
	stats := s.Stats()
	stats.Tasks[1].Growing = true
	f := s.findingOf(stats, health.KindBehind)
	require.Regexp(t, `Jobs of build write more output .* In pdf, 2 jobs wait, the oldest for \d+ min\. The backlog does not shrink\.$`, f.Sentence)
	require.Contains(t, f.Next, "Let build write less")
	require.Contains(t, f.Next, "All slots are busy")
}
