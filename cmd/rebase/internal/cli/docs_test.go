package cli_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/test/termpic"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// This test creates the pictures of docs/reference/cli.md from the output of the commands on a queue with running workers. `go test
// -run Documents -update ./internal/cli` writes the files. Without -update, the test compares them with the output, without
// numbers and times.

// A shop is a queue with jobs in every state.
type shop struct {
	*desk
	Stuck int64 // a job that waits for its retry
}

func openShop(t *testing.T) *shop {
	s := &shop{desk: newDesk(t)}
	hold := make(chan struct{})
	t.Cleanup(func() { close(hold) })
	once := func(context.Context, *rebase.Job) error { return nil }
	mail := rebase.NewWorker(s.q, &rebase.WorkerOptions{Name: "mail", Concurrency: 10, PollInterval: 200 * time.Millisecond,
		Backoff: func(int) time.Duration { return 25 * time.Minute }, ShutdownTimeout: time.Second})
	mail.Register("send-welcome", once, nil)
	mail.Register("newsletter", once, nil)
	mail.Register("send-invoice", func(_ context.Context, j *rebase.Job) error {
		return rebase.Permanent(fmt.Errorf("550 no such mailbox: order %s", j.Meta["order"]))
	}, nil)
	mail.Register("sync-crm", func(context.Context, *rebase.Job) error { return errors.New("503 the CRM is down for maintenance") }, nil)
	media := rebase.NewWorker(s.q, &rebase.WorkerOptions{Name: "media", Concurrency: 4, ShutdownTimeout: time.Second})
	media.Register("resize-image", func(ctx context.Context, _ *rebase.Job) error {
		select {
		case <-ctx.Done():
		case <-hold:
		}
		return ctx.Err()
	}, nil)

	for i := range 3 {
		payload := map[string]any{"order": 4711 + i, "to": "ada@example.org"}
		_, err := s.q.Enqueue(t.Context(), "send-invoice", payload, &rebase.EnqueueOptions{Lane: "acme", IdempotencyKey: fmt.Sprint("order-", 4711+i), Meta: map[string]string{"order": fmt.Sprint(4711 + i)}})
		require.NoError(t, err)
	}
	stuck, err := s.q.Enqueue(t.Context(), "sync-crm", map[string]any{"customer": 1815, "name": "Ada Lovelace"}, &rebase.EnqueueOptions{Lane: "acme", IdempotencyKey: "customer-1815"})
	require.NoError(t, err)
	s.Stuck = stuck.ID
	for range 4 { // as many as there are slots, because the number of jobs that are claimed ahead changes
		s.enqueue("resize-image", nil)
	}
	s.enqueue("nightly-report", nil)
	s.exec(`update rebase.jobs set run_at = now() - interval '23 minutes', created_at = now() - interval '23 minutes' where task = 'nightly-report'`)
	require.NoError(t, s.q.PauseTask(t.Context(), "newsletter"))
	for range 3 {
		s.enqueue("newsletter", nil)
	}
	for id, cron := range map[string]string{"cleanup": "30 3 * * *", "report": "0 6 * * 1-5"} {
		require.NoError(t, s.q.SetSchedule(t.Context(), rebase.Schedule{ID: id, Cron: cron, Zone: "Europe/Berlin", Task: "nightly-report"}))
	}
	require.NoError(t, s.q.PauseSchedule(t.Context(), "cleanup"))
	s.work(mail)
	s.work(media)
	s.until("the workers have seen all", func() bool {
		return s.count("dead") == 3 && s.count("task = 'sync-crm' and attempts = 1 and status = 'pending'") == 1 && s.count("task = 'resize-image' and started_at is not null") == 4
	})
	s.exec(`update rebase.jobs set (created_at, run_at, started_at, finished_at) = (created_at - $1::interval, run_at - $1::interval,
		started_at - $1::interval, finished_at - $1::interval), history = jsonb_set(jsonb_set(history, '{0,started_at}', to_jsonb(started_at - $1::interval)),
		'{0,ended_at}', to_jsonb(finished_at - $1::interval)) where dead`, 2*time.Minute) // the verdict has other words for the first minute
	s.ended(1200, "send-welcome", rebase.StatusSucceeded, 48*time.Hour) // younger than the jobs that workers delete
	s.ended(40, "send-invoice", rebase.StatusCancelled, 48*time.Hour)
	return s
}

// traffic enqueues about forty welcome mails per second until stop is called.
func (s *shop) traffic() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	done := make(chan error, 1)
	go func() {
		tick := time.NewTicker(25 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				done <- nil
				return
			case <-tick.C:
				if _, err := s.q.Enqueue(s.t.Context(), "send-welcome", nil, nil); err != nil {
					done <- err
					return
				}
			}
		}
	}()
	return func() {
		cancel()
		require.NoError(s.t, <-done)
	}
}

// pictures returns the pictures of commands on a terminal, by file name.
func (s *shop) pictures() map[string]string {
	stop := s.traffic()
	defer stop()
	s.terminal = true
	defer func() { s.terminal = false }()
	files := map[string]string{}
	draw := func(file, line string, shown string) {
		svg, err := termpic.Render("rebase "+line, shown)
		require.NoError(s.t, err)
		files["pictures/cli-"+file] = svg
	}
	frames := strings.Split(s.ok("watch", "--count", "12", "--interval", "500ms"), "\x1b[H")
	draw("watch.svg", "watch", strings.NewReplacer("\x1b[K", "", "\x1b[J", "").Replace(frames[len(frames)-1]))
	draw("stats.svg", "stats", s.ok("stats"))
	show := fmt.Sprintf("show %d", s.Stuck)
	draw("show.svg", show, s.ok(strings.Fields(show)...))
	return files
}

func TestDocumentsShowWhatTheCommandsPrint(t *testing.T) {
	t.Parallel()
	s := openShop(t)
	files := s.pictures()
	for name, made := range files {
		path := harness.Document("docs/" + name)
		if *harness.Update {
			require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
			require.NoError(t, os.WriteFile(path, []byte(made), 0o644))
		}
		kept, err := os.ReadFile(path)
		require.NoError(t, err, "make it with -update")
		require.Equal(t, wordsOf(string(kept)), wordsOf(made), "%s is not what the command prints: make it with -update", name)
	}
}

// withoutNumbers removes the text that changes from run to run, such as the rows of welcome mails.
func withoutNumbers(s string) string {
	for _, r := range []struct{ pattern, with string }{
		{`(mail|media)-[0-9a-z]{6,}`, `$1-W`},
		{`(?m)^((mail|media)-W +)\S+`, `$1 host`},
		{`(?m)^(send-welcome|\S+ task=send-welcome) .*\n`, ``},
		{`(?m)^(oldest snapshot|totals) .*`, `$1`},
		{`(< )?\d+ (s|min|h)\b`, `0`},
		{`(\d[\d.,]*(ms|[smhdy])?)+`, `0`},
		{` +`, ` `},
	} {
		s = regexp.MustCompile(r.pattern).ReplaceAllString(s, r.with)
	}
	return s
}

// wordsOf returns the words of a picture that do not depend on the traffic and the host. It omits the oldest snapshot and
// the totals, which can change.
func wordsOf(svg string) []string {
	var words []string
	host, err := os.Hostname()
	fleeting := regexp.MustCompile(`^none$| begun since|claims \d`)
	for _, m := range regexp.MustCompile(`>([^<>\n]+)</text>`).FindAllStringSubmatch(svg, -1) {
		if fleeting.MatchString(m[1]) {
			continue
		}
		for word := range strings.FieldsSeq(withoutNumbers(m[1])) {
			if word != "send-welcome" && (err != nil || word != host) {
				words = append(words, strings.TrimPrefix(word, "&lt;"))
			}
		}
	}
	slices.Sort(words)
	return slices.Compact(words)
}

// The manual contains every exit code, and every field of the JSON output.
func TestManualNamesEveryExitCodeAndField(t *testing.T) {
	t.Parallel()
	raw, err := os.ReadFile(harness.Document("docs/reference/cli.md"))
	require.NoError(t, err)
	text := string(raw)
	for _, code := range []int{0, 1, 2, 3, 4, 5, 6, 7, 130} {
		require.Regexp(t, fmt.Sprintf(`(?m)^\| %d \|`, code), text)
	}
	raw, err = os.ReadFile("../../README.md")
	require.NoError(t, err)
	text = string(raw)
	d := newDesk(t)
	d.enqueue("t", nil)
	require.NoError(t, d.q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: "@daily", Task: "t"}))
	d.exec(`insert into rebase.subscriptions (topic, task) values ('paid', 't')`)
	d.exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', '{t}', 5, '5 min')`)
	d.exec(`insert into rebase.output (job, n, position, at, run, nth, step, text) values (1, 1, 0, now(), 1, 1, '', 'a line')`)
	for _, args := range everything {
		if args[0] == "retry" || args[0] == "delete" || slices.Contains(args, "runs") {
			continue // these are the fields of cancel and list
		}
		var fields map[string]json.RawMessage
		require.NoError(t, json.Unmarshal([]byte(d.run(append(args, "--json")...).out), &fields), args)
		for name := range fields {
			require.Contains(t, text, "`"+name+"`", args)
		}
	}
}
