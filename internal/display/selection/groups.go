package selection

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Jobs that have failed, grouped by their errors. patterns.go decides which errors are the same. The selection of a
// group never contains a job of another group.

// A Group contains jobs of a task with the same error.
type Group struct {
	Task   string    `json:"task"`
	Text   string    `json:"error"` // the error as this user may see it, with "…" where the jobs differ
	Count  int       `json:"count"`
	Oldest time.Time `json:"oldest"`
	Newest time.Time `json:"newest"`
	Lane   string    `json:"lane,omitempty"` // the lane of the jobs, if all have the same one and this user may see it
	// Contains selects the jobs by Filter.ErrorContains, together with their task and status. It is "" if no
	// text distinguishes them from the other jobs that were read.
	Contains string `json:"contains,omitempty"`

	IDs   []int64 `json:"-"` // the newest failure first
	Of    string  `json:"-"` // the query that selects these jobs; "" if there is none
	Blank bool    `json:"-"` // the error has no text

	pieces []string // the texts that all errors contain
	jobs   []*failure
}

// A failure is the last error of a job.
type failure struct {
	id               int64
	task, lane, text string
	at               time.Time
	shape            shape
	group            *Group
}

const (
	// MaxGrouped is the maximum number of jobs that are grouped. Each one costs a random read of the table.
	MaxGrouped = 2000
	// maxListed is the number of ids that a query can contain.
	maxListed = 50
	// maxAddressed is the number of groups of a task for which a selecting text is searched. Each search reads all
	// errors of the task.
	maxAddressed = 50
)

// deadSQL relies on jobs_dead, and reads the latest $1 dead letters of the task $2 or, if it is empty, of all tasks.
// Workers store at most 4,000 characters of an error.
const deadSQL = deadColumnsSQL + `
from rebase.jobs d
where` + latestDeadSQL

// deadOfTaskSQL has the same result for a task. It finds the times in the index alone, and so reads few rows of other
// tasks.
const deadOfTaskSQL = deadColumnsSQL + `
from (select distinct x.finished_at from (select d.finished_at from rebase.jobs d where` + latestDeadSQL + `) x order by 1 desc) t
cross join lateral (select * from rebase.jobs p where p.dead and p.finished_at = t.finished_at and p.task = $2::text limit $1) d
order by t.finished_at desc
limit $1`

const (
	deadColumnsSQL = `
select d.id, d.task, d.lane, coalesce(left(d.last_error, 4000), ''), d.finished_at`
	latestDeadSQL = ` d.dead and ($2::text = '' or d.task = $2::text) and d.finished_at > coalesce($3::timestamptz, '-infinity')
order by d.finished_at desc
limit $1`
)

// Groups returns the groups of dead letters that failed after a time, the largest group of each task first.
func (r *Reader) Groups(ctx context.Context, task string, since time.Time) ([]*Group, error) {
	sql := deadSQL
	if task != "" {
		sql = deadOfTaskSQL
	}
	list, err := r.groups(ctx, pg.Statement{SQL: sql, Args: []any{MaxGrouped, task, pg.Time(since)}})
	total := 0
	for _, g := range list {
		total += g.Count
	}
	complete := total < MaxGrouped
	readOnly := r.Operator == ""
	addressable := complete || readOnly
	address(list, rebase.StatusFailed, since.IsZero() && addressable)
	return list, err
}

// retriesSQL relies on jobs_unfinished, and examines $3 jobs of the task $2. In each lane, retries are due after the
// jobs that have not run.
var retriesSQL = `
select x.id, x.task, x.lane, coalesce(left(x.last_error, 4000), ''), x.updated_at
from (
  select p.id, p.task, p.lane, p.last_error, p.updated_at, p.status, p.attempts, p.runs, ` + history.LastEntry("p") + ` as last
  from rebase.jobs p
  where p.finished_at is null and p.crashes = 0 and p.task = $2 and p.run_at < ` + schema.Parked + `
  order by p.task desc, p.lane desc, p.run_at desc, p.id desc
  limit $3
) x
where x.status = 'pending' and ` + history.RetriesItsError("x", "x.last") + `
order by x.updated_at desc
limit $1`

// Retries returns the groups of pending jobs of a task that have failed, the largest first.
func (r *Reader) Retries(ctx context.Context, task string) ([]*Group, error) {
	list, err := r.groups(ctx, pg.Statement{SQL: retriesSQL, Args: []any{MaxGrouped, task, rebase.StatsCap}})
	address(list, rebase.StatusPending, false)
	return list, err
}

// groups reads the failures that a statement returns.
func (r *Reader) groups(ctx context.Context, st pg.Statement) (list []*Group, err error) {
	var failures []*failure
	var f failure
	st.Rows = pg.Each(func() {
		f.shape = shapeOf(f.text)
		failures = append(failures, new(f))
	}, &f.id, &f.task, &f.lane, &f.text, &f.at)
	if err := r.Pool.Read(ctx, st); err != nil {
		return nil, err
	}
	for _, jobs := range alike(failures) {
		pieces := common(jobs)
		text := strings.Join(pieces, mask)
		list = append(list, &Group{Task: jobs[0].task, Text: text, Blank: text == "", pieces: pieces, jobs: jobs})
	}
	if err := r.hideErrors(ctx, list); err != nil {
		return nil, err
	}
	list = merged(list)
	r.count(list)
	return list, nil
}

// count completes the groups, and puts the largest one of each task first.
func (r *Reader) count(list []*Group) {
	for _, g := range list {
		g.count()
		if _, whole := r.VisibleLane(g.Task, g.Lane); !whole {
			g.Lane = ""
		}
	}
	slices.SortStableFunc(list, func(x, y *Group) int { return cmp.Or(cmp.Compare(x.Task, y.Task), cmp.Compare(y.Count, x.Count)) })
}

// FailedSince returns groups that have only the jobs whose last failure was at or after a time.
func (r *Reader) FailedSince(groups []*Group, since time.Time) (list []*Group) {
	for _, g := range groups {
		jobs := slices.DeleteFunc(slices.Clone(g.jobs), func(f *failure) bool { return f.at.Before(since) })
		if len(jobs) > 0 {
			list = append(list, &Group{Task: g.Task, Text: g.Text, jobs: jobs})
		}
	}
	r.count(list)
	return list
}

// count sets the fields that describe the jobs.
func (g *Group) count() {
	slices.SortStableFunc(g.jobs, func(x, y *failure) int { return y.at.Compare(x.at) })
	g.Count = len(g.jobs)
	g.Lane = g.jobs[0].lane
	g.Newest = g.jobs[0].at.UTC()
	g.Oldest = g.jobs[g.Count-1].at.UTC()
	for _, f := range g.jobs {
		f.group = g
		g.IDs = append(g.IDs, f.id)
		if f.lane != g.Lane {
			g.Lane = ""
		}
	}
}

// hideErrors redacts the newest job of each group. If that changes its error, the group shows the result, and keeps
// only the pieces that are still visible.
func (r *Reader) hideErrors(ctx context.Context, list []*Group) error {
	if r.SeesAll() {
		return nil
	}
	var ids []int64
	for _, g := range list {
		if r.Texts() {
			ids = append(ids, g.jobs[0].id)
		}
	}
	visible, err := r.ByID(ctx, ids)
	if err != nil {
		return err
	}
	for _, g := range list {
		if text := cmp.Or(visible[g.jobs[0].id], new(rebase.Job)).LastError; text != g.jobs[0].text {
			g.Text = text
			g.pieces = slices.DeleteFunc(g.pieces, func(p string) bool { return !strings.Contains(text, p) })
		}
	}
	return nil
}

// merged joins the groups of a task that this user cannot distinguish.
func merged(list []*Group) (rest []*Group) {
	first := map[[3]any]*Group{}
	for _, g := range list {
		key := [3]any{g.Task, g.Text, g.Blank}
		if into := first[key]; into != nil {
			into.jobs = append(into.jobs, g.jobs...)
			into.pieces = nil
			continue
		}
		first[key] = g
		rest = append(rest, g)
	}
	return rest
}

// address sets the query that selects exactly the jobs of each group. If no text does that, a small group is selected
// by its ids, and a large one only if it has all such jobs of its task. complete means that the groups contain all jobs
// with the status.
func address(list []*Group, status rebase.Status, complete bool) {
	jobs := map[string][]*failure{}
	seen := map[string]int{}
	for _, g := range list {
		jobs[g.Task] = append(jobs[g.Task], g.jobs...)
	}
	for _, g := range list {
		seen[g.Task]++
		if seen[g.Task] <= maxAddressed {
			g.Contains = g.distinctive(jobs[g.Task])
		}
		q := url.Values{"status": {string(status)}, "task": {g.Task}}
		switch {
		case g.Contains != "":
			q.Set("error", g.Contains)
		case complete && g.Count == len(jobs[g.Task]):
		case g.Count <= maxListed:
			q = url.Values{"id": {strings.Trim(fmt.Sprint(g.IDs), "[]")}}
		default:
			q = nil
		}
		g.Of = q.Encode()
		g.Text = Ends(500, g.Text)
	}
}

// distinctive returns a text that the errors of the group contain, and no other error. Jobs that were not read may have
// other errors. Therefore it prefers the end of the first line, where errors name their cause.
func (g *Group) distinctive(all []*failure) string {
	const enough, most, tries = 12, 200, 6 // characters, characters and texts
	var texts, later []string
	into := &texts
	for _, piece := range g.pieces {
		// Forms and addresses do not keep control characters.
		for i, line := range strings.Split(strings.Map(breakAtControl, piece), "\n") {
			if i > 0 {
				into = &later
			}
			if runes := []rune(strings.TrimSpace(line)); len(runes) > 0 {
				*into = append(*into, string(runes[max(len(runes)-most, 0):]))
			}
		}
	}
	slices.Reverse(texts)
	texts = append(texts, later...)
	slices.SortStableFunc(texts, func(x, y string) int { return cmp.Compare(min(len(y), enough), min(len(x), enough)) })
	for _, text := range texts[:min(len(texts), tries)] {
		if !slices.ContainsFunc(all, func(f *failure) bool { return f.group != g && strings.Contains(f.text, text) }) {
			return text
		}
	}
	return ""
}

func breakAtControl(r rune) rune {
	if unicode.IsControl(r) {
		return '\n'
	}
	return r
}

var firstWord = regexp.MustCompile(`^\S{0,20}\s+`)

// Ends cuts an error to about n characters, between words. It removes the middle, because an error begins with its
// operation and ends with its cause.
func Ends(n int, text string) string {
	runes := []rune(text)
	if len(runes) <= n {
		return text
	}
	return strings.TrimSuffix(format.Short(n/2, text), "…") + " […] " + firstWord.ReplaceAllString(string(runes[len(runes)-n/2:]), "")
}
