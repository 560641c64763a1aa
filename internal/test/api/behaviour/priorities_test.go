package behaviour_test

// Priorities with real workers. Most tests enqueue everything first, and give each worker one slot, so that the order of starts is exact.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// promptly is far less than the fallback poll.
const promptly = 10 * time.Second

type taskOptions map[string]*rebase.TaskOptions

var highAndLow = taskOptions{"a-low": nil, "high": {Priority: 1}, "z-low": nil}

// A startLog receives the jobs in the order of their starts.
type startLog chan *rebase.Job

func newStartLog() startLog { return make(startLog, 10_000) }

func (l startLog) handle(_ context.Context, job *rebase.Job) error {
	l <- job
	return nil
}

// take waits for the next n starts. Each has its own deadline, so a slow machine passes, and a wait for the fallback poll fails.
func (l startLog) take(t *testing.T, n int) (jobs []*rebase.Job) {
	t.Helper()
	for len(jobs) < n {
		select {
		case job := <-l:
			jobs = append(jobs, job)
		case <-time.After(promptly):
			require.FailNow(t, "jobs do not start", "%d of %d have started: %v", len(jobs), n, streaks(jobs))
		}
	}
	return jobs
}

// streaks describes an order of jobs, such as "3 mail/urgent", "5 mail".
func streaks(jobs []*rebase.Job) (list []string) {
	n := 0
	for i, j := range jobs {
		n++
		continues := i+1 < len(jobs) && jobs[i+1].Task == j.Task && jobs[i+1].Lane == j.Lane
		if !continues {
			list = append(list, fmt.Sprint(n, " ", strings.TrimSuffix(j.Task+"/"+j.Lane, "/")))
			n = 0
		}
	}
	return list
}

func workerOf(r *harness.Rig, slots int, tasks taskOptions, h rebase.Handler) *rebase.Worker {
	w := r.Worker(&rebase.WorkerOptions{Concurrency: slots, ShutdownTimeout: time.Second})
	for _, task := range slices.Sorted(maps.Keys(tasks)) {
		w.Register(task, h, tasks[task])
	}
	return w
}

func inLane(lane string) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{Lane: lane} }

// Guarantee 18.
//
// A rare limit of guarantee 18: a worker can start lower priorities until it notices that a job has become due.
func TestHigherPrioritiesStartFirstAcrossTasksAndLanes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		tasks taskOptions
		order []string // the jobs are enqueued in the opposite order
	}{
		"tasks": {taskOptions{"a": nil, "b": {Priority: 1000}, "c": {Priority: -1000}, "d": {Priority: 3}}, []string{"b", "d", "a", "c"}},
		"lanes": {taskOptions{"a": {LanePriorities: map[string]int{"urgent": 2, "soon": 1, "bulk": -1}}}, []string{"a/urgent", "a/soon", "a", "a/bulk"}},
		"a lane that is not named has the priority of its task": {
			taskOptions{"a": {Priority: 2, LanePriorities: map[string]int{"bulk": -3}}, "b": nil}, []string{"a/acme", "b", "a/bulk"}},
		"the empty key selects the jobs without a lane": {taskOptions{"a": {LanePriorities: map[string]int{"": -1}}}, []string{"a/acme", "a"}},
		"a lane adds to its task": {
			taskOptions{"a": {Priority: 10, LanePriorities: map[string]int{"bulk": -8}}, "b": {Priority: 5, LanePriorities: map[string]int{"urgent": 6}}},
			[]string{"b/urgent", "a", "b", "a/bulk"}},
		"limits that are not reached": {
			taskOptions{"a": nil, "b": {Priority: 2, LaneConcurrency: 50}, "c": {Priority: 1, Rate: rebase.Rate{Jobs: 1000, Burst: 1000}}}, []string{"b/acme", "c", "a"}},
	} {
		for _, call := range []string{"Run", "RunOnce"} {
			t.Run(name+"/"+call, func(t *testing.T) {
				pgtest.InCheckExcept(t, "tasks/Run", "lanes/Run", "a lane adds to its task/RunOnce")
				t.Parallel()
				r := harness.NewRig(t)
				const each = 20
				var want []string
				for _, name := range slices.Backward(c.order) {
					task, lane, _ := strings.Cut(name, "/")
					r.EnqueueMany(task, each, inLane(lane))
					want = slices.Insert(want, 0, fmt.Sprint(each, " ", name))
				}
				log := newStartLog()
				w := workerOf(r, 1, c.tasks, log.handle)
				if call == "Run" {
					r.Start(w)
				} else {
					n, err := w.RunOnce(t.Context())
					require.NoError(t, err)
					require.Equal(t, each*len(want), n)
				}
				require.Equal(t, want, streaks(log.take(t, each*len(want))))
			})
		}
	}
}

func TestEqualPrioritiesTakeTurns(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const each = 100
	r.EnqueueMany("a", each, nil)
	r.EnqueueMany("b", each, nil)
	log := newStartLog()
	r.Start(workerOf(r, 1, taskOptions{"a": {Priority: 3}, "b": {Priority: 1, LanePriorities: map[string]int{"": 2}}}, log.handle))
	order := streaks(log.take(t, 2*each))
	require.Greater(t, len(order), 2, "%v", order)
}

// Guarantee 18.
func TestEachOfSeveralWorkersStartsHigherPrioritiesFirst(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	tasks := taskOptions{"a": {Priority: -1}, "b": {LanePriorities: map[string]int{"urgent": 1}}}
	r.EnqueueMany("a", 100, nil)
	r.EnqueueMany("b", 100, nil)
	r.EnqueueMany("b", 100, inLane("urgent"))
	const workers = 3
	log := newStartLog()
	all := make(chan struct{})
	for range workers {
		r.Start(workerOf(r, 1, tasks, func(ctx context.Context, job *rebase.Job) error {
			log <- job
			select {
			case <-all:
			case <-ctx.Done():
			}
			return nil
		}))
	}
	jobs := log.take(t, workers)
	close(all)
	require.Equal(t, []string{"3 b/urgent"}, streaks(jobs), "the first job of each worker")
	jobs = append(jobs, log.take(t, 300-workers)...)
	byWorker := map[string][]*rebase.Job{}
	for _, j := range jobs {
		// A worker that stalls gives back its prefetched jobs. The others have rightly started lower priorities meanwhile.
		if givenBack := j.Runs > 1; !givenBack {
			byWorker[j.LockedBy] = append(byWorker[j.LockedBy], j)
		}
	}
	require.Len(t, byWorker, workers)
	priority := func(j *rebase.Job) int { return tasks[j.Task].Priority + tasks[j.Task].LanePriorities[j.Lane] }
	for _, own := range byWorker {
		require.True(t, slices.IsSortedFunc(own, func(x, y *rebase.Job) int { return priority(y) - priority(x) }), "%v", streaks(own))
	}
}

// Guarantee 18: only the jobs that the worker has already claimed can start before them.
func TestNewJobsWithAHigherPriorityOvertakeTheBacklogOfABusyWorker(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, tasks := range map[string]taskOptions{
		"mail/urgent": {"mail": {LanePriorities: map[string]int{"urgent": 1}}},
		// The claim that finds the first job of another task can also take mails ahead. A limit for lanes prevents that.
		"reset": {"mail": {LaneConcurrency: 1000}, "reset": {Priority: 1}},
	} {
		for _, producer := range []string{"Go", "SQL"} {
			t.Run(name+"/"+producer, func(t *testing.T) {
				t.Parallel()
				r := harness.NewRig(t)
				r.EnqueueMany("mail", 100, nil)
				log := newStartLog()
				open := make(chan struct{})
				r.Start(workerOf(r, 1, tasks, func(ctx context.Context, job *rebase.Job) error {
					log <- job
					select {
					case <-open:
					case <-ctx.Done():
					}
					return nil
				}))
				running := log.take(t, 1)[0]
				task, lane, _ := strings.Cut(name, "/")
				if producer == "Go" {
					r.EnqueueMany(task, 20, inLane(lane))
				} else {
					r.Exec(`select rebase.enqueue($1, lane => $2) from generate_series(1, 20)`, task, lane)
				}
				ahead := r.Count(`status = 'running' and id <= 100`) - 1
				close(open)
				next := log.take(t, 20+ahead)
				require.Len(t, slices.DeleteFunc(slices.Clone(next), func(j *rebase.Job) bool { return j.ID <= 100 }), 20, "%v", streaks(next))
				require.Equal(t, 1, r.Ends(running.ID, rebase.StatusSucceeded).Runs, "the running job was not interrupted")
			})
		}
	}
}

// Guarantee 18.
func TestAHighPriorityThatCannotUseASlotLeavesItToLowerOnes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	hourly := rebase.Rate{Jobs: 1, Per: time.Hour}
	for name, c := range map[string]struct {
		opts               rebase.TaskOptions
		limits             rebase.Limits
		paused, pausedLane bool
		starts             int // of the high jobs, which never end
	}{
		"Rate":                    {opts: rebase.TaskOptions{Rate: hourly}, starts: 1},
		"LaneRate":                {opts: rebase.TaskOptions{LaneRate: hourly}, starts: 1},
		"Concurrency":             {opts: rebase.TaskOptions{Concurrency: 1}, starts: 1},
		"LaneConcurrency":         {opts: rebase.TaskOptions{LaneConcurrency: 1}, starts: 1},
		"slots that are set":      {limits: rebase.Limits{Task: "high", Slots: 1}, starts: 1},
		"a pause of the task":     {paused: true},
		"a pause of its own lane": {pausedLane: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			if c.paused {
				require.NoError(t, r.Q.PauseTask(t.Context(), "high"))
			}
			if c.pausedLane {
				require.NoError(t, r.Q.PauseLane(t.Context(), "high", "acme"))
			}
			if c.limits.Task != "" {
				require.NoError(t, r.Q.SetLimits(t.Context(), c.limits))
			}
			r.EnqueueMany("high", 50, inLane("acme"))
			r.EnqueueMany("low", 20, nil)
			c.opts.Priority = 1
			high, low := newStartLog(), newStartLog()
			end := make(chan struct{})
			defer close(end)
			w := workerOf(r, 2, taskOptions{"low": nil}, low.handle)
			w.Register("high", func(_ context.Context, job *rebase.Job) error {
				high <- job
				<-end
				return nil
			}, &c.opts)
			r.Start(w)
			high.take(t, c.starts)
			low.take(t, 20)
			r.Until(func() bool { return r.Count(`status = 'succeeded'`) == 20 }, "the low jobs have succeeded")
			r.Enqueue("low", nil)
			low.take(t, 1)
			require.Empty(t, high)
		})
	}
}

func TestAnUrgentLaneAtItsLimitLeavesSlotsToTheOtherLanesOfItsTask(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("mail", 50, inLane("urgent"))
	r.EnqueueMany("mail", 20, inLane("bulk"))
	log := newStartLog()
	end := make(chan struct{})
	defer close(end)
	tasks := taskOptions{"mail": {LaneConcurrency: 1, LanePriorities: map[string]int{"urgent": 1}}}
	r.Start(workerOf(r, 2, tasks, func(_ context.Context, job *rebase.Job) error {
		log <- job
		if job.Lane == "urgent" {
			<-end
		}
		return nil
	}))
	require.Len(t, slices.DeleteFunc(log.take(t, 21), func(j *rebase.Job) bool { return j.Lane == "urgent" }), 20)
}

// The older jobs of the other tasks would start first, or take turns, if the priority were lost.
func TestAJobHasThePriorityOfItsTaskHoweverItBecameDue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const n = 10
	for name, enqueue := range map[string]func(*harness.Rig){
		"a retry": func(r *harness.Rig) {
			r.EnqueueMany("high", n, nil)
			r.Once("high", &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(context.Context, *rebase.Job) error { return harness.ErrBoom })
			r.Exec(`update rebase.jobs set run_at = now() where attempts = 1`)
		},
		"a delay": func(r *harness.Rig) { r.EnqueueMany("high", n, &rebase.EnqueueOptions{Delay: 50 * time.Millisecond}) },
		"its turn in a sequence": func(r *harness.Rig) {
			for i := range n {
				opts := &rebase.EnqueueOptions{Sequence: fmt.Sprint("account-", i)}
				r.Enqueue("first", opts)
				r.Enqueue("high", opts)
			}
			require.Equal(r.T, n, r.Once("first", nil, harness.Succeed))
		},
		"SQL": func(r *harness.Rig) { r.Exec(`select rebase.enqueue('high') from generate_series(1, $1::int)`, n) },
		"a topic": func(r *harness.Rig) {
			w := workerOf(r, 1, taskOptions{"high": nil}, harness.Succeed)
			rebase.Topic[int]("paid").Subscribe(w, "high")
			_, err := w.RunOnce(r.T.Context())
			require.NoError(r.T, err)
			r.Exec(`select rebase.publish('paid', '7') from generate_series(1, $1::int)`, n)
		},
		"a schedule": func(r *harness.Rig) {
			require.NoError(r.T, r.Q.SetSchedule(r.T.Context(), rebase.Schedule{ID: "report", Task: "high", Cron: harness.DistantCron()}))
			for range n {
				require.NoError(r.T, r.Q.FireSchedule(r.T.Context(), "report"))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.EnqueueMany("a-low", n, nil)
			r.EnqueueMany("z-low", n, nil)
			enqueue(r)
			r.Until(func() bool { return r.Count(`task = 'high' and status = 'pending' and run_at <= now()`) == n }, "the jobs are due")
			log := newStartLog()
			r.Start(workerOf(r, 1, highAndLow, log.handle))
			require.Equal(t, []string{"10 high"}, streaks(log.take(t, n)))
		})
	}
}

func TestRegisterCopiesTheLanePriorities(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("mail", 5, inLane("a"))
	r.EnqueueMany("mail", 5, inLane("b"))
	log := newStartLog()
	lanes := map[string]int{"b": 1}
	w := workerOf(r, 1, taskOptions{"mail": {LanePriorities: lanes}}, log.handle)
	lanes["a"] = 2
	r.Start(w)
	require.Equal(t, []string{"5 mail/b", "5 mail/a"}, streaks(log.take(t, 10)))
}

func TestRegisterPanicsIfAPriorityIsInvalid(t *testing.T) {
	t.Parallel()
	for want, opts := range map[string]rebase.TaskOptions{
		`option Priority 1001 is not between -1,000 and 1,000`:  {Priority: 1001},
		`option Priority -1001 is not between -1,000 and 1,000`: {Priority: -1001},
		`option LanePriorities: lane "a": 1001 is not between`:  {LanePriorities: map[string]int{"a": 1001}},
		`option LanePriorities: lane "": -1001 is not between`:  {LanePriorities: map[string]int{"": -1001}},
		`option LanePriorities: lane "a\x00": `:                 {LanePriorities: map[string]int{"a\x00": 1}},
		`option LanePriorities: lane "\xff": `:                  {LanePriorities: map[string]int{"\xff": 1}},
		`option LanePriorities: lane "xxx`:                      {LanePriorities: map[string]int{strings.Repeat("x", 256): 1}},
	} {
		func() {
			defer func() { require.Contains(t, fmt.Sprint(recover()), `rebase: Register: task "mail": `+want) }()
			rebase.NewWorker(rebase.New(nil, nil), nil).Register("mail", harness.Succeed, &opts)
		}()
	}
}

func TestExplainKnowsThePrioritiesOfARealWorker(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	low := r.Enqueue("backfill", nil)
	r.EnqueueMany("mail", 50, inLane("urgent"))
	log := newStartLog()
	end := make(chan struct{})
	release := sync.OnceFunc(func() { close(end) })
	defer release()
	tasks := taskOptions{"backfill": {Priority: -1}, "mail": {Priority: 2, LanePriorities: map[string]int{"urgent": 3}}}
	r.Start(workerOf(r, 1, tasks, func(_ context.Context, job *rebase.Job) error {
		log <- job
		<-end
		return nil
	}))
	log.take(t, 1)
	x := r.Explain(low)
	require.Equal(t, rebase.ReasonOutranked, x.Reason, x.String())
	require.Equal(t, []string{"mail", "urgent"}, []string{x.HigherTask, x.HigherLane})
	require.WithinDuration(t, x.At, x.HigherSince, time.Minute)
	require.Contains(t, x.String(), `it has priority -1, and waits for the jobs of lane "urgent" of task "mail", which have priority 5`)
	release()
	r.Ends(low, rebase.StatusSucceeded)
}

// A job of "low" and one of "high" in the lane "acme" are due. The worker w has two slots.
func TestAJobIsOutrankedOnlyByJobsThatCanTakeItsSlots(t *testing.T) {
	t.Parallel()
	sql := func(statement string) func(*harness.Rig) { return func(r *harness.Rig) { r.Exec(statement) } }
	holds := func(tasks ...string) func(*harness.Rig) {
		return func(r *harness.Rig) {
			for _, task := range tasks {
				busy(r, task, "acme")
			}
		}
	}
	const another = `insert into rebase.workers (id, host, lease, concurrency, tasks, limits) values ('v', 'h', '5 min', 2, `
	for name, c := range map[string]struct {
		high      string // the declaration of the task
		limits    string // columns and values of a row in rebase.limits
		extra     func(*harness.Rig)
		outranked bool
	}{
		"a higher task":                     {high: `"priority": 1`, outranked: true},
		"a higher lane":                     {high: `"lane_priorities": {"acme": 1}`, outranked: true},
		"a lower task":                      {high: `"priority": -1`},
		"a lane that lowers it to the same": {high: `"priority": 1, "lane_priorities": {"acme": -1}`},
		"a higher lane without jobs":        {high: `"lane_priorities": {"urgent": 1}`},
		"it is due later":                   {high: `"priority": 1`, extra: sql(`update rebase.jobs set run_at = now() + '1 h' where task = 'high'`)},
		"it is paused":                      {high: `"priority": 1`, extra: sql(`insert into rebase.paused (task) values ('high')`)},
		"its lane is paused":                {high: `"priority": 1`, limits: `lane, paused) values ('high', 'acme', true`},
		"a service refuses it":              {high: `"priority": 1`, limits: `held_until) values ('high', now() + '1 h'`},
		"its rate has a token":              {high: `"priority": 1, "rate": 0.001, "burst": 1`, outranked: true},
		"its rate is used up": {high: `"priority": 1, "rate": 0.001, "burst": 1`,
			extra: sql(`insert into rebase.buckets (task, full_at) values ('high', now() + '15 min')`)},
		"the rate of its lane is used up": {high: `"priority": 1, "lane_rate": 0.001, "lane_burst": 1`,
			extra: sql(`insert into rebase.lane_buckets (task, lane, full_at) values ('high', 'acme', now() + '15 min')`)},
		"it fills the worker":                  {high: `"priority": 1, "slots": 2`, extra: holds("high", "high"), outranked: true},
		"it is at its Concurrency":             {high: `"priority": 1, "slots": 1`, extra: holds("high", "low")},
		"it is at its LaneConcurrency":         {high: `"priority": 1, "lane": 1`, extra: holds("high", "low")},
		"its LaneConcurrency fills the worker": {high: `"priority": 1, "lane": 2`, extra: holds("high", "high"), outranked: true},
		"it is at a limit that was set":        {high: `"priority": 1`, limits: `slots) values ('high', 1`, extra: holds("high", "low")},
		"another worker does not serve it":     {high: `"priority": 1`, extra: sql(another + `'{low}', '{}')`)},
		"another worker has no priorities":     {high: `"priority": 1`, extra: sql(another + `'{low,high}', '{}')`)},
		"another worker has the same priority": {high: `"priority": 1`, extra: sql(another + `'{low,high}', '{"high": {"priority": 1}}')`), outranked: true},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "a higher task", "it is paused", "it is at its Concurrency")
			t.Parallel()
			r := harness.NewRig(t)
			id := r.Enqueue("low", nil)
			r.Enqueue("high", inLane("acme"))
			r.Exec(`insert into rebase.workers (id, host, tasks, lease, concurrency, limits) values ('w', 'h', '{low,high}', '5 min', 2, '{"high": {` + c.high + `}}')`)
			if c.limits != "" {
				r.Exec(`insert into rebase.limits (task, ` + c.limits + `)`)
			}
			if c.extra != nil {
				c.extra(r)
			}
			x := r.Explain(id)
			require.Equal(t, c.outranked, x.Reason == rebase.ReasonOutranked, x.String())
			require.Equal(t, c.outranked, x.HigherTask == "high")
		})
	}
}
