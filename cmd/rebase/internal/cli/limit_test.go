package cli_test

import (
	"context"
	"encoding/json"
	"errors"
	"os/user"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// The command limit, and the tables of stats and watch that exist only if there are limits, topics or rejected jobs.

// limits returns the limits that were set at run time, as the library reports them.
func (d *desk) limits(task string) []rebase.Limits {
	d.t.Helper()
	s, err := d.q.Stats(d.t.Context())
	require.NoError(d.t, err)
	for _, t := range s.Tasks {
		if t.Task == task {
			return t.Limits
		}
	}
	return nil
}

func TestLimitShowsTheLimitsBeforeAndAfterAChange(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("call", nil)
	require.Equal(t, result{0, "", "task call has no limits\n"}, d.run("limit", "call"))
	require.Equal(t, result{0, "changed the limits of task call\nbefore  none\nafter   10/min, burst 3 (the partner is slow)\n", ""},
		d.run("limit", "call", "--rate", "10/min", "--burst", "3", "--reason", "the partner is slow", "--yes"))
	require.Equal(t, []rebase.Limits{{Task: "call", Rate: rebase.Rate{Jobs: 10, Per: time.Minute, Burst: 3}, Reason: "the partner is slow"}}, d.limits("call"))

	rate := rebase.Rate{Jobs: 10, Per: time.Minute, Burst: 3}
	d.ok("limit", "call", "--slots", "5", "--yes")
	require.Equal(t, []rebase.Limits{{Task: "call", Slots: 5, Rate: rate, Reason: "the partner is slow"}}, d.limits("call"), "the rate stays")
	d.ok("limit", "call", "--rate", "7/h", "--yes")
	require.Equal(t, 5, d.limits("call")[0].Slots, "the slots stay")
	require.Contains(t, d.ok("limit", "call", "--remove", "--slots", "2", "--yes"), "\nafter   2 slots (the partner is slow)\n")
	u, err := user.Current()
	require.NoError(t, err)
	require.Contains(t, d.ok("limit", "call", "--lane", "acme", "--slots", "9", "--yes"), "changed the limits of lane acme of task call\nbefore  none\nafter   9 slots (set by "+u.Username+")\n")
	d.ok("limit", "call", "--lane", "acme", "--slots", "1", "--reason", "ada", "--yes")
	require.Equal(t, "TASK  LANE  LIMIT    REASON\ncall        2 slots  the partner is slow\ncall  acme  1 slot   ada\n", d.ok("limit", "call"))
	require.Equal(t, "TASK  LANE  LIMIT   REASON\ncall  acme  1 slot  ada\n", d.ok("limit", "call", "--lane", "acme"))
	require.JSONEq(t, `{"task": "call", "rate": null, "lane_rate": null, "limits": [{"lane": "acme", "slots": 1, "rate": null, "paused": false, "reason": "ada"}]}`,
		d.ok("limit", "call", "--lane", "acme", "--json"))

	r := d.run("limit", "call", "--remove", "--yes")
	require.Regexp(t, `^changed the limits of task call\nbefore  2 slots .*\nafter   none\n$`, r.out)
	require.Equal(t, "note: the limits of 1 lane remain: see 'rebase limit call'\n", r.err)
	require.JSONEq(t, `{"task": "call", "lane": "acme", "before": [{"lane": "acme", "slots": 1, "rate": null, "paused": false, "reason": "ada"}], "after": [], "dry_run": false}`,
		d.ok("limit", "call", "--lane", "acme", "--remove", "--yes", "--json"))
	require.Empty(t, d.limits("call"))
	require.Contains(t, d.run("limit", "cal", "--slots", "1", "--yes").err, "note: no job, worker or schedule has a task cal\n")
}

func TestLimitAsksBeforeItChanges(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("call", nil)
	change := []string{"limit", "call", "--rate", "100/h", "--reason", "ada"}
	const plan = "limit task call to 100/h (ada). Limits now, apart from those in the code: none"
	require.Contains(t, d.fails(5, change...), "This will "+plan+". Standard input is not a terminal; to confirm, pass --yes")
	require.Equal(t, "would "+plan+"\n", d.ok(append(change, "--dry-run")...))
	require.JSONEq(t, `{"task": "call", "lane": "", "before": [], "after": [{"lane": "", "slots": null, "rate": {"jobs": 100, "per_seconds": 3600, "burst": 0}, "paused": false, "reason": "ada"}], "dry_run": true}`,
		d.ok(append(change, "--dry-run", "--json")...))
	d.terminal, d.stdin = true, "y\n"
	require.Contains(t, d.fails(5, change...), "nothing was changed")
	require.Empty(t, d.limits("call"))
	d.stdin = "yes\n"
	d.ok(change...)
	require.Len(t, d.limits("call"), 1)
}

// After a handler has returned RateLimited, the command shows how long jobs wait, and --remove keeps the wait.
func TestLimitShowsAndKeepsTheWaitAfterARefusedCall(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("call", nil)
	w := rebase.NewWorker(d.q, nil)
	w.Register("call", func(context.Context, *rebase.Job) error { return rebase.RateLimited(time.Hour, errors.New("429")) }, nil)
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Regexp(t, `(?m)^call +on hold  a service refuses calls until 20\S+ \S+Z$`, d.ok("limit", "call"))
	d.ok("limit", "call", "--slots", "1", "--yes")
	r := d.run("limit", "call", "--remove", "--yes")
	require.Regexp(t, `(?m)^after   on hold \(a service refuses .*\)$`, r.out)
	require.Contains(t, r.err, "task call is still on hold")
	require.Contains(t, r.err, "--end-hold")
}

// Each form of a rate is also the form in which the commands print it.
func TestRatesHaveTheFormOfTheirFlag(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for flag, want := range map[string]rebase.Rate{
		"5/s": {Jobs: 5, Per: time.Second, Burst: 1}, "1000/min": {Jobs: 1000, Per: time.Minute, Burst: 1}, "7/h": {Jobs: 7, Per: time.Hour, Burst: 1},
		"9/d": {Jobs: 9, Per: 24 * time.Hour, Burst: 1}, "1/10m0s": {Jobs: 1, Per: 10 * time.Minute, Burst: 1}, "500/s": {Jobs: 500, Per: time.Second, Burst: 50},
	} {
		require.Contains(t, d.ok("limit", "t", "--rate", flag, "--reason", "r", "--yes"), "after   "+flag+" (r)\n")
		require.Equal(t, want, d.limits("t")[0].Rate)
	}
}

// Stats and watch contain the limits with their reasons, topics, enqueues that wait for a worker, and rejected jobs.
func TestStatsAndWatchShowWhatHoldsJobsBack(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("mail", nil)
	for _, args := range [][]string{{"stats"}, {"watch", "--count", "1"}} {
		require.NotRegexp(t, `REASON|TOPICS|REJECTED|rate|limits=`, d.ok(args...))
	}
	w := rebase.NewWorker(d.q, &rebase.WorkerOptions{PollInterval: 50 * time.Millisecond})
	nothing := func(context.Context, *rebase.Job) error { return nil }
	w.Register("call", nothing, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 100, Per: time.Minute}})
	w.Register("broken", nothing, nil)
	rebase.Topic[int]("order.paid").Subscribe(w, "call")
	d.exec(`alter table rebase.jobs add constraint no_start check (task <> 'broken' or status <> 'running')`)
	d.enqueue("broken", nil)
	require.NoError(t, d.q.PauseLane(t.Context(), "call", "acme"))
	d.exec(`update rebase.jobs set run_at = now() + interval '1 h' where task = 'mail'`)
	d.work(w)
	d.until("the worker has set the job aside", func() bool {
		s, err := d.q.Stats(t.Context())
		require.NoError(t, err)
		return len(s.SetAside) == 1
	})
	const tables = `
TASK  LANE  LIMIT    REASON
call        100/min  declared by the workers
call  acme  paused   paused by the application

TASK  TOPICS
call  order.paid

REJECTED JOB  TASK    ERROR OF THE DATABASE
           2  broken  claim: ERROR: new row for relation "jobs" violates check constraint "no_start"`
	stats := d.ok("stats")
	require.Contains(t, stats, tables)
	require.NotRegexp(t, `(?m)^call +0`, stats, "a task without jobs has no row")
	lines := d.ok("watch", "--count", "1")
	require.Regexp(t, `(?m)^\S+ task=call .* dead=0 rate/s=1.67 limits=1 topics=1$`, lines)
	require.Regexp(t, `(?m)^\S+ task=broken .* dead=0 set_aside=1$`, lines)
	require.Regexp(t, `(?m)^\S+ task=mail .* dead=0$`, lines)
	type shown struct {
		Tasks []struct {
			Task   string   `json:"task"`
			Topics []string `json:"topics"`
			Rate   *struct {
				Jobs  int     `json:"jobs"`
				Per   float64 `json:"per_seconds"`
				Burst int     `json:"burst"`
			} `json:"rate"`
			Limits []struct {
				Lane   string `json:"lane"`
				Paused bool   `json:"paused"`
				Reason string `json:"reason"`
			} `json:"limits"`
		} `json:"tasks"`
		SetAside []struct {
			ID   int64  `json:"id"`
			Task string `json:"task"`
		} `json:"set_aside"`
	}
	for _, args := range [][]string{{"stats", "--json"}, {"watch", "--count", "1", "--json"}} {
		var got shown
		require.NoError(t, json.Unmarshal([]byte(d.ok(args...)), &got))
		require.Equal(t, "broken", got.SetAside[0].Task)
		require.EqualValues(t, 2, got.SetAside[0].ID)
		call := got.Tasks[1]
		require.Equal(t, "call", call.Task)
		require.Equal(t, []string{"order.paid"}, call.Topics)
		require.Equal(t, 100, call.Rate.Jobs)
		require.InDelta(t, 60, call.Rate.Per, 0)
		require.Equal(t, "paused by the application", call.Limits[0].Reason)
		require.True(t, call.Limits[0].Paused)
	}
	d.terminal = true
	colours := regexp.MustCompile("\x1b\\[[0-9;]*[mK]")
	require.Contains(t, colours.ReplaceAllString(d.ok("watch", "--count", "1"), ""), tables)
}
