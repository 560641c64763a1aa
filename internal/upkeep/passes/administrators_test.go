package passes_test

// What administrators do. Each seed enqueues jobs that wait in every way, and changes, deletes and restores them with SQL. The test keeps
// its own record of what each job waits for, and reads only rebase.jobs. No job may start early, stay behind, or get what belongs to another.

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/upkeep/passes"
)

var adminSeeds = flag.Int("admin-seeds", harness.Rounds(2, 4), "the number of seeds of TestWhatAdministratorsDo")

func TestWhatAdministratorsDo(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for seed := range *adminSeeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			s := &site{Rig: r, worker: harness.NewRigOn(t, harness.PoolAs(t, r.Pool, "worker")), rand: rand.New(rand.NewPCG(uint64(seed), 0))}
			s.forget()
			for range 8 {
				s.enqueue(6)
				for range 1 + s.rand.IntN(3) {
					s.administer()
				}
				s.enqueue(s.rand.IntN(3))
				s.settle()
			}
		})
	}
}

const goAhead rebase.Signal[int] = "go-ahead"

// A plan is the payload of a job.
type plan struct {
	Name          int // unique, unlike the id
	Fails, Awaits bool
}

// A record is what the test knows about a job.
type record struct {
	plan
	opts      rebase.EnqueueOptions
	served    bool // a worker runs its task, and it has no delay
	children  []int64
	signalled bool
	runs      int
	ended     bool // at any time
	succeeded bool // at any time
}

// A site is a database with its administrator and one worker.
type site struct {
	*harness.Rig
	worker   *harness.Rig
	rand     *rand.Rand
	jobs     map[int64]*record
	names    int
	bypassed bool // triggers were off, or nudges were deleted, since the last repair
}

func (s *site) forget() { s.jobs = map[int64]*record{} }

func (s *site) oneIn(n int) bool { return s.rand.IntN(n) == 0 }

// statuses returns the status of each job that exists, and updates the records.
func (s *site) statuses() map[int64]string {
	statuses := harness.Ask[map[int64]string](s.Rig, `select coalesce(jsonb_object_agg(id, status), '{}') from rebase.jobs`)
	for id, j := range s.jobs {
		j.ended = j.ended || !isOpen(statuses[id])
		j.succeeded = j.succeeded || statuses[id] == "succeeded"
	}
	return statuses
}

func isOpen(status string) bool { return status == "pending" || status == "running" }

// pick returns a random job that exists and matches, or 0.
func (s *site) pick(match func(j *record, status string) bool) int64 {
	statuses := s.statuses()
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(statuses)), func(id int64) bool { return !match(s.jobs[id], statuses[id]) })
	if len(ids) == 0 {
		return 0
	}
	return ids[s.rand.IntN(len(ids))]
}

func anyJob(*record, string) bool { return true }

// triggers decides whether triggers fire, and returns the statement that applies the decision.
func (s *site) triggers() string {
	if !s.oneIn(3) {
		return ""
	}
	s.bypassed = true
	return "set local session_replication_role = replica; "
}

func (s *site) newItem() (rebase.Item, *record) {
	s.names++
	j := &record{Name: s.names, Fails: s.oneIn(4), Awaits: s.oneIn(6), served: !s.oneIn(5)}
	item := rebase.Item{Task: "served", Payload: j.plan, Options: &j.opts}
	if !j.served {
		item.Task = "unserved"
	}
	return item, j
}

func (s *site) enqueue(n int) {
	for range n {
		item, j := s.newItem()
		var children []*record
		if s.oneIn(4) {
			for range 2 {
				item, child := s.newItem()
				j.opts.Children = append(j.opts.Children, item)
				children = append(children, child)
			}
		} else {
			s.chooseConditions(j)
		}
		var id int64
		require.NoError(s.T, pgx.BeginFunc(s.T.Context(), s.Pool, func(tx pgx.Tx) error {
			if s.oneIn(5) {
				require.NoError(s.T, second(tx.Exec(s.T.Context(), s.triggers())))
			}
			id = harness.One(s.T)(s.Q.EnqueueTx(s.T.Context(), tx, item.Task, item.Payload, item.Options))
			return nil
		}))
		s.jobs[id] = j
		for _, child := range children {
			child.opts.Parent = id
			childID := harness.Ask[int64](s.Rig, `select id from rebase.jobs where (payload ->> 'Name')::int = $1`, child.Name)
			j.children = append(j.children, childID)
			s.jobs[childID] = child
		}
	}
}

func (s *site) chooseConditions(j *record) {
	j.opts.Sequence = []string{"", "", "strict 1", "strict 2", "lenient"}[s.rand.IntN(5)]
	j.opts.AnyOutcome = j.opts.Sequence == "lenient" || j.opts.Sequence == "" && s.oneIn(3)
	for s.oneIn(3) {
		if id := s.pick(anyJob); id != 0 && !slices.Contains(j.opts.After, id) {
			j.opts.After = append(j.opts.After, id)
		}
	}
	slices.Sort(j.opts.After)
	if s.oneIn(12) {
		j.opts.Delay = time.Hour
		j.served = false
	}
}

// change runs the statement for a random job that matches.
func (s *site) change(sql string, match func(j *record, status string) bool) {
	if id := s.pick(match); id != 0 {
		s.T.Logf("%s where id = %d", sql, id)
		s.Exec(fmt.Sprintf("%s where id = %d", sql, id))
	}
}

func (s *site) administer() {
	pending := func(_ *record, status string) bool { return status == "pending" }
	dead := func(_ *record, status string) bool { return status == "failed" }
	outcome := []string{"succeeded", "cancelled"}[s.rand.IntN(2)]
	switch s.rand.IntN(14) {
	case 0, 1:
		s.change(s.triggers()+`update rebase.jobs set dead = false, status = '`+outcome+`'`, dead)
	case 2, 3:
		s.change(s.triggers()+`update rebase.jobs set finished_at = now(), status = '`+outcome+`'`, pending)
	case 4:
		s.change(s.triggers()+`update rebase.jobs set finished_at = now(), dead = true, status = 'failed'`, pending)
	case 5, 6:
		s.change(s.triggers()+`delete from rebase.jobs`, anyJob)
	case 7:
		// A dead letter that has left its sequence returns to it out of order. Without triggers, this would be an order to run it now.
		s.change(`update rebase.jobs set status = 'pending', dead = false, fence = 0, attempts = 0, finished_at = null`,
			func(j *record, status string) bool {
				return status == "failed" && j.runs > 0 && j.opts.Sequence != "lenient"
			})
	case 8:
		s.change(`update rebase.jobs set run_at = now()`, func(j *record, status string) bool {
			return status == "pending" && j.served && j.runs == 0 && j.children == nil
		})
	case 9:
		if id := s.pick(func(j *record, status string) bool { return status == "pending" && j.Awaits && !j.signalled }); id != 0 {
			s.jobs[id].signalled = true
			s.Exec(s.triggers() + fmt.Sprintf(`select rebase.signal(%d, 'go-ahead', '%d')`, id, s.jobs[id].Name))
		}
	case 10:
		s.T.Log("deleting the nudges")
		s.bypassed = true
		s.Exec(`truncate rebase.nudges`)
	case 11:
		s.truncate()
	default:
		s.restore()
	}
	s.statuses()
}

func (s *site) truncate() {
	triggers := s.triggers()
	s.T.Log(triggers + "truncate")
	s.Exec(triggers + `truncate rebase.jobs restart identity`)
	s.forget()
	if triggers != "" { // only a walk deletes the other rows, and new jobs must not get their ids before that
		s.settle()
	}
}

// restore does what pg_restore does: it fills empty tables in the order of their names. It works without that program.
func (s *site) restore() {
	withData, withGrants := !s.oneIn(4), s.oneIn(2)
	var sql string
	if s.oneIn(2) { // a whole restore creates the triggers last, but --data-only fires them
		sql = `set local session_replication_role = replica; `
	}
	s.T.Logf("%srestore, data: %v, grants: %v", sql, withData, withGrants)
	var empty, fill string
	for _, table := range harness.List[string](s.Rig, `select tablename::text from pg_tables where schemaname = 'rebase' order by 1`) {
		sql += fmt.Sprintf(`create temporary table %[1]s on commit drop as table rebase.%[1]s; `, table)
		empty += fmt.Sprintf(`truncate rebase.%s; `, table)
		fill += fmt.Sprintf(`insert into rebase.%[1]s overriding system value table pg_temp.%[1]s; `, table)
	}
	if !withData {
		fill = `alter sequence rebase.jobs_id_seq restart`
		s.forget()
	}
	s.Exec(sql + empty + fill)
	if !withGrants { // and the administrator repeats the documented grants
		s.Exec(`revoke all on all tables in schema rebase from public; grant execute on all functions in schema rebase to public`)
	}
}

// settle runs all jobs that can run, and requires that no other job may start. Only changes without triggers may need a repair.
func (s *site) settle() {
	work := func() { s.worker.Once("served", &rebase.WorkerOptions{Concurrency: 1}, s.handle) }
	work()
	repairs := len(s.worker.Log.Matching(passes.RepairMessage))
	repairDue(s.Rig)
	work()
	if s.bypassed { // the first walk leaves out the jobs that its own passes nudge
		repairDue(s.Rig)
		work()
	} else {
		require.Len(s.T, s.worker.Log.Matching(passes.RepairMessage), repairs)
	}
	s.bypassed = false
	statuses := s.statuses()
	for id, j := range s.jobs {
		awaits := j.Awaits && !j.signalled && j.runs > 0
		if statuses[id] == "pending" && j.served && !awaits {
			require.NotEmpty(s.T, s.obstacle(id, statuses, false), "job %d is stranded: %+v", id, j)
		}
	}
}

// obstacle returns the job for which a job must wait, or 0. If "starting", a dependency must have been fulfilled at some time. Otherwise it
// must be decided now, because the job must then have started or been cancelled.
func (s *site) obstacle(id int64, statuses map[int64]string, starting bool) int64 {
	j := s.jobs[id]
	holds := func(other int64) bool {
		blocks := statuses[other] == "failed" && !j.opts.AnyOutcome
		return isOpen(statuses[other]) || blocks
	}
	for other, o := range s.jobs {
		if other < id && j.opts.Sequence != "" && o.opts.Sequence == j.opts.Sequence && holds(other) {
			return other
		}
	}
	for _, other := range j.opts.After {
		waits := holds(other)
		if o := s.jobs[other]; starting && j.opts.AnyOutcome {
			waits = !o.ended
		} else if starting {
			waits = !o.succeeded
		}
		if waits {
			return other
		}
	}
	// A parent that has begun does not wait for a child that is retried while it awaits its signal.
	for _, other := range j.children {
		if isOpen(statuses[other]) && (!starting || !s.jobs[other].ended) {
			return other
		}
	}
	return 0
}

// handle checks a job that starts. It leaves a checkpoint, a step and a result, which a later job with the same id could inherit.
func (s *site) handle(ctx context.Context, job *rebase.Job) error {
	j := s.jobs[job.ID]
	j.runs++
	expect := func(what string, got, want any) {
		if fmt.Sprint(got) != fmt.Sprint(want) {
			s.T.Errorf("job %d: %s: got %v, want %v: %+v", job.ID, what, got, want, j)
		}
	}
	expect("it starts before this job has ended", s.obstacle(job.ID, s.statuses(), true), 0)
	expect("delay", j.opts.Delay, time.Duration(0))
	expect("sequence", job.Sequence, j.opts.Sequence)
	expect("after", job.After, j.opts.After)
	if stored, err := s.Q.Job(ctx, job.ID); err == nil {
		expect("parent", stored.Parent, j.opts.Parent)
		expect("result", string(stored.Result), "")
	}
	saved := j.Name
	if err := job.Saved(&saved); err != nil {
		return err
	}
	expect("checkpoint", saved, j.Name)
	name, err := rebase.Step(ctx, job, "name", func(context.Context) (int, error) { return j.Name, job.Save(ctx, j.Name) })
	if err != nil {
		return err
	}
	expect("step", name, j.Name)
	if j.Awaits {
		name, _, err := goAhead.Await(ctx, job, time.Hour)
		if err != nil {
			return err
		}
		expect("signal", name, j.Name)
	}
	if j.Fails {
		return rebase.Permanent(harness.ErrBoom)
	}
	return job.SetResult(j.Name)
}
