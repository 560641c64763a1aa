//go:build unix

// The rules compare the record with the scripts. Only the end of each job and the commits of its transactions come from
// the database. A success may be repeated only if a shutdown has ended its context, and only the shapes that prevent a
// handover are interrupted.

package routine

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
)

// Rules are the names of the rules, in the order of the summary.
var Rules = []string{
	"calls",    // each function is called as often as its script plans; an outage may repeat only a transaction
	"commits",  // the transaction of a step commits once, and that of a failed try never
	"ends",     // each job exists, and ends as its script plans
	"items",    // a job that only logs its errors succeeds, and has tried each of its steps to its end
	"halves",   // no job succeeds with half of its work: a function that has hidden its interruption is called again
	"stops",    // each Run returns nil in time, and its process ends with 0
	"progress", // the harness has never waited in vain
	"coverage", // each event has met running work, each table was rewritten, and each shape has run
}

// stopMargin is added to ShutdownTimeout and the last second of Run. The stalls that the process has noted are also added.
const stopMargin = 3 * time.Second

// A job is a row of the queue at the end of a run.
type job struct {
	ID        int64
	Status    rebase.Status
	LastError string
	Script    script
	Effects   []string // the name of each step, once for each commit
}

const jobsSQL = `
select j.id, j.status, coalesce(j.last_error, ''), j.payload, coalesce(e.names, '{}')
from rebase.jobs j
left join (select job, array_agg(name) from public.effects group by job) e (job, names) on e.job = j.id
order by j.id`

func (r *run) check(ctx context.Context) (*verdict.Report, error) {
	notes, err := r.reader.Read()
	if err != nil {
		return nil, err
	}
	tables, err := r.tables(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := r.pool.Query(ctx, jobsSQL)
	if err != nil {
		return nil, err
	}
	jobs, err := pgx.CollectRows(rows, pgx.RowToStructByPos[job])
	if err != nil {
		return nil, err
	}
	return judge(notes, jobs, tables), nil
}

type checker struct {
	notes  []record.Note
	report *verdict.Report
}

func judge(notes []record.Note, jobs []job, tables []string) *verdict.Report {
	c := checker{notes: notes, report: verdict.NewReport()}
	c.checkJobs(jobs)
	c.checkHarness()
	c.checkCoverage(tables)
	if i := slices.IndexFunc(c.report.Broken, func(v verdict.Violation) bool { return v.Job != 0 }); i >= 0 {
		c.report.Story = c.story(c.report.Broken[i].Job)
	}
	return c.report
}

// require counts an item of a rule, and reports a violation unless ok is true.
func (c checker) require(ok bool, rule string, job int64, format string, args ...any) {
	c.report.Counts[rule]++
	if !ok {
		c.report.Broken = append(c.report.Broken, verdict.Violation{Rule: rule, Job: job, Text: fmt.Sprintf(format, args...)})
	}
}

func (c checker) checkJobs(jobs []job) {
	calls := map[int64][]record.Note{}
	for _, n := range c.notes {
		switch n.Kind {
		case called:
			calls[n.Job] = append(calls[n.Job], n)
		case record.Begin:
			c.report.Runs++
		case record.Enqueue:
			c.require(slices.ContainsFunc(jobs, func(j job) bool { return j.ID == n.Job }), "ends", n.Job, "it does not exist")
		}
	}
	c.report.Jobs = len(jobs)
	for _, j := range jobs {
		if j.Script.Shape.toleratesErrors() || j.Script.Shape == importer {
			c.checkItems(j)
			c.checkHalves(j)
		} else {
			c.checkJob(j, calls[j.ID])
		}
	}
}

// checkItems judges a job that only logs its errors. It may repeat a step that has failed or was interrupted.
func (c checker) checkItems(j job) {
	passes := 0 // of the last run
	finished, commits := map[string]int{}, map[string]int{}
	for _, n := range c.notes {
		toItsEnd := n.Text == "" || n.Text == errPlanned.Error()
		switch {
		case n.Job != j.ID:
		case n.Kind == record.End:
			passes = int(n.N)
		case n.Kind == returned && toItsEnd:
			finished[n.Key]++
		case n.Kind == dropped:
			finished[n.Key]--
		}
	}
	for _, name := range j.Effects {
		commits[name]++
	}
	c.report.Used[string(j.Script.Shape)]++
	c.require(j.Status == rebase.StatusSucceeded, "ends", j.ID, "it is %s; its last error is %q", j.Status, j.LastError)
	for pass := range passes {
		for _, f := range slices.Concat(j.Script.Stages...).in(pass) {
			n := finished[f.Name]
			if f.Kind.inTx() {
				n = commits[f.Name]
			}
			c.require(n > 0, "items", j.ID, "it has ended without the %s %q", f.Kind, f.Name)
			c.require(n <= 1 || f.Doomed, "calls", j.ID, "the %s %q has succeeded %d times", f.Kind, f.Name, n)
			if n == 0 {
				return // the later steps are no news
			}
		}
	}
}

// checkHalves judges the functions that have returned no error after half of their work.
func (c checker) checkHalves(j job) {
	var passes int64 // of the last run
	var halves []record.Note
	last := map[string]record.Note{}
	for _, n := range c.notes {
		switch {
		case n.Job != j.ID:
		case n.Kind == record.End:
			passes = n.N
		case n.Kind == returned:
			last[n.Key] = n
			if n.Text == halfDone {
				halves = append(halves, n)
			}
		}
	}
	for _, n := range halves {
		if j.Status == rebase.StatusSucceeded && n.N < passes {
			c.require(last[n.Key].Text != halfDone, "halves", j.ID, "it has succeeded with half of the %s %q", n.What, n.Key)
		}
	}
}

func (c checker) checkJob(j job, calls []record.Note) {
	passes := 1
	counts, commits := map[string]int{}, map[string]int{}
	for _, n := range calls {
		counts[n.Key]++
		c.report.Facts["calls of "+n.What]++
		if j.Script.Shape.loops() {
			passes = max(passes, int(n.N)+1)
		}
	}
	for _, name := range j.Effects {
		commits[name]++
	}
	expected, end := j.Script.expect(passes)
	c.report.Used[string(j.Script.Shape)]++
	c.require(j.Status == end, "ends", j.ID, "it is %s instead of %s; its last error is %q", j.Status, end, j.LastError)
	for _, f := range expected {
		c.checkFunction(j.ID, f, counts[f.Name], commits[f.Name], j.Status == end)
		delete(counts, f.Name)
	}
	c.require(len(counts) == 0, "ends", j.ID, "it has made calls that are not in its script: %s", verdict.List(counts))
}

// checkFunction judges one function of a job. If the job has not ended as planned, the rule "ends" has reported it, and
// missing calls are no news.
func (c checker) checkFunction(job int64, f call, calls, commits int, ended bool) {
	if calls < f.planned() && !ended {
		return
	}
	c.report.Facts["planned failures"] += f.Fails
	mayRepeat := f.Kind.inTx() && !f.Doomed // an outage rolls its work back
	if mayRepeat && calls > f.planned() {
		c.report.Facts["transactions that ran again"]++
		calls = f.planned()
	}
	c.require(calls == f.planned(), "calls", job,
		"the %s %q was called %d times instead of %d", f.Kind, f.Name, calls, f.planned())
	if !f.Kind.inTx() {
		return
	}
	want := 1
	if f.Doomed {
		want = 0
	}
	c.require(commits == want, "commits", job, "the %s %q was committed %d times instead of %d", f.Kind, f.Name, commits, want)
}

// checkHarness judges the ends of the processes, and the waits of the harness.
func (c checker) checkHarness() {
	var vain []string
	for _, n := range c.notes {
		switch n.Kind {
		case stopped:
			took := time.Duration(n.At-n.From) * time.Microsecond
			limit := shutdownTimeout + time.Second + stopMargin + c.stalled(n)
			c.require(took <= limit, "stops", 0, "Run of %s has returned after %v", n.Process, took)
			c.require(n.Text == "", "stops", 0, "Run of %s has returned %q", n.Process, n.Text)
		case record.Exit:
			c.require(n.N == 0, "stops", 0, "%s has ended with %q", n.On, n.What)
		case record.Empty:
			c.report.Drains = append(c.report.Drains, n.At-n.From)
		case record.Stuck:
			vain = append(vain, n.What)
		}
	}
	c.require(len(vain) == 0, "progress", 0, "the harness has waited %v for %s", patience, strings.Join(vain, ", and for "))
}

// stalled returns for how long the process of a note did not run during the note's time.
func (c checker) stalled(during record.Note) (sum time.Duration) {
	for _, n := range c.notes {
		if n.Kind == record.Stall && n.Process == during.Process {
			sum += time.Duration(max(min(n.At, during.At)-max(n.From, during.From), 0)) * time.Microsecond
		}
	}
	return sum
}

func (c checker) checkCoverage(tables []string) {
	met, rewritten := map[event]bool{}, map[string]bool{}
	for _, n := range c.notes {
		if n.Kind != record.Fault {
			continue
		}
		c.report.Faults[n.What]++
		rewritten[n.Key] = true
		met[event(n.What)] = met[event(n.What)] || metWork(c.notes, n)
	}
	for _, e := range events {
		c.require(met[e], "coverage", 0, "no %s has met running work", e)
	}
	for _, table := range tables {
		c.require(rewritten[table], "coverage", 0, "the table %s was not rewritten", table)
	}
	for _, s := range shapes {
		c.require(c.report.Used[string(s)] > 0, "coverage", 0, "no job had the shape %q", s)
	}
}

// metWork reports whether an event has met the work that it could repeat.
func metWork(notes []record.Note, e record.Note) bool {
	during := func(match func(record.Note) bool) bool {
		return slices.ContainsFunc(notes, func(n record.Note) bool {
			inVictim := e.On == "" || n.Process == e.On
			return inVictim && e.From <= n.At && n.At <= e.At && match(n)
		})
	}
	stepEnded := func(n record.Note) bool {
		return n.Kind == returned && (kind(n.What) == step || kind(n.What) == try)
	}
	switch event(e.What) {
	case deploy, rewrite:
		return runsLoop(notes, e.On, e.From)
	case rewriteSteps: // the read of the steps waits between the claim and the handler
		return slices.ContainsFunc(notes, func(n record.Note) bool {
			resumes := n.Kind == record.Begin && n.Run > 1 && shape(n.Task) != plainJob
			return resumes && e.From <= n.From && n.From <= e.At
		})
	case blockedLog, slowLog:
		return during(stepEnded) && during(func(n record.Note) bool { return n.Kind == delayed && n.What == e.What })
	}
	return during(stepEnded)
}

// runsLoop reports whether the handler of a loop was running at a time, in the process or, if that is "", in any.
func runsLoop(notes []record.Note, process string, at int64) bool {
	running := 0
	for _, n := range notes {
		inProcess := process == "" || n.Process == process
		if n.At > at || !inProcess || !shape(n.Task).loops() {
			continue
		}
		switch n.Kind {
		case record.Begin:
			running++
		case record.End:
			running--
		}
	}
	return running > 0
}

// story lists the events, the stalls, the runs of a job, and those of its calls that occur more than once.
func (c checker) story(job int64) string {
	counts := map[string]int{}
	for _, n := range c.notes {
		if n.Job == job && n.Kind == called {
			counts[n.Key]++
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "\n  the story of job %d:", job)
	clock := func(at int64) string { return time.UnixMicro(at).UTC().Format("15:04:05.000") }
	for _, n := range c.notes {
		isEvent := n.Kind == record.Fault && event(n.What) != rewrite
		isOfJob := n.Job == job && (n.Key == "" || counts[n.Key] > 1)
		switch {
		case isEvent:
			fmt.Fprintf(&b, "\n    %s %s %s, since %s", clock(n.At), n.What, n.On, clock(n.From))
		case n.Kind == record.Stall && n.At-n.From > time.Second.Microseconds():
			fmt.Fprintf(&b, "\n    %s stall of %s, since %s", clock(n.At), n.Process, clock(n.From))
		case isOfJob:
			fmt.Fprintf(&b, "\n    %s %s, run %d: %s %s %.200s", clock(n.At), n.Process, n.Run, n.Kind, n.Key, n.Text)
		}
	}
	return b.String()
}
