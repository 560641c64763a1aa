package cli_test

import (
	"context"
	"encoding/json"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

type verdict struct {
	Level    string
	Findings []struct {
		Kind     string
		Commands []string
	}
}

func (d *desk) verdict() (v verdict, code int) {
	d.t.Helper()
	r := d.run("health", "--json")
	require.NoError(d.t, json.Unmarshal([]byte(r.out), &v), r.err)
	return v, r.code
}

// follow runs the commands of the finding of this kind.
func (d *desk) follow(kind string) {
	d.t.Helper()
	v, _ := d.verdict()
	for _, f := range v.Findings {
		if f.Kind != kind {
			continue
		}
		d.terminal, d.stdin = true, "yes\n"
		defer func() { d.terminal = false }()
		for _, line := range f.Commands {
			d.ok(strings.Fields(line)[1:]...)
		}
		return
	}
	require.Fail(d.t, "no such finding", "%s: %v", kind, v)
}

func TestHealthHasAnExitCodeAndStatsKeepsItsOwn(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	require.Equal(t, result{out: "All is well: you do not have to act\n", err: neverUsed}, d.run("health"))
	require.Regexp(t, `^{"level":"ok","headline":"All is well.*","at":"20.*","findings":\[\]}\n$`, d.ok("health", "--json"))
	d.enqueue("-paused", nil)
	d.ok("pause", "--", "-paused")
	for range 3 {
		d.end(d.enqueue("mail", nil), rebase.StatusFailed, time.Minute, "550 \x1b[2J")
	}
	// With one time for all failures, the finding has the same sentences whenever it is printed.
	d.exec(`update rebase.jobs set finished_at = now() - interval '1 minute' where task = 'mail'`)
	r := d.run("health")
	require.Equal(t, 7, r.code)
	require.Regexp(t, `(?s)^Act now: .*\nact +.*550 \\x1b\[2J.*\n +rebase list --status failed --task mail --finished-after 20\S+Z\n`, r.out)
	ages := regexp.MustCompile(`(< )?\d+ (s|min)\b`) // they grow between the two commands
	require.Contains(t, ages.ReplaceAllString(d.ok("stats"), "AGE"), "\n"+ages.ReplaceAllString(r.out, "AGE"))
	require.Contains(t, d.ok("stats", "--json"), `"verdict":{"level":"act",`)

	d.follow("dead-letters")
	d.ok("redrive", "--task", "mail", "--yes")
	d.drain("mail", succeed)
	v, code := d.verdict()
	require.Equal(t, "watch", v.Level)
	require.Zero(t, code)
	d.follow("task-paused")
	d.drain("-paused", succeed)
	v, _ = d.verdict()
	require.Equal(t, "ok", v.Level)
}

func TestStatsNamesHungSlots(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("sync", nil)
	w := rebase.NewWorker(d.q, &rebase.WorkerOptions{Concurrency: 1, Timeout: -1, ShutdownTimeout: time.Millisecond})
	w.Register("sync", func(ctx context.Context, _ *rebase.Job) error { <-ctx.Done(); return ctx.Err() }, nil)
	d.work(w)
	d.until("the job runs", func() bool {
		return d.count("started_at is not null") == 1 && !strings.Contains(d.ok("stats"), "no live workers")
	})
	d.ok("enqueue", "sync", "null", "--delay", "1h")
	d.exec(`update rebase.jobs set started_at = started_at - interval '16 minutes', run_at = now() - interval '16 minutes', created_at = now() - interval '16 minutes'`)
	require.Regexp(t, `(?ms)^sync [^\n]* hung$.* rebase show 1\n`, d.ok("stats"))
}

func TestStatsShowsTheBatchesThatAreRunning(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for range 30 {
		d.enqueue("index", nil)
	}
	require.NotContains(t, d.ok("stats"), "BATCHES")
	w := rebase.NewWorker(d.q, nil)
	rebase.Task[any]("index").HandleBatch(w, func(context.Context, rebase.Batch[any]) error {
		<-t.Context().Done()
		return nil
	}, &rebase.BatchOptions{Size: 20})
	d.work(w)
	d.until("two batches run", func() bool { return strings.Contains(d.ok("stats"), " 2 of up to 20 jobs") })
	require.Contains(t, d.ok("stats", "--json"), `"slots":5,"busy_slots":2,"batch_size":20,`)
}

func TestStatsNamesAHeldLane(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("call", &rebase.EnqueueOptions{Lane: "acme"})
	d.drain("call", func(context.Context, *rebase.Job) error { return rebase.RateLimited(time.Hour, errors.New("429")) })
	require.Regexp(t, `(?m)^call .* no live worker, hold$`, d.ok("stats"))
}
