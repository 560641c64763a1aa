package cli_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// order charges, and waits for an approval.
func order(timeout time.Duration) rebase.Handler {
	return func(ctx context.Context, j *rebase.Job) error {
		if _, err := rebase.Step(ctx, j, "charge", func(context.Context) (string, error) { return "ch_1\u202e", nil }); err != nil {
			return err
		}
		_, _, err := rebase.Signal[any]("approved").Await(ctx, j, timeout)
		return err
	}
}

func TestShowListsTheStepsAndSignalContinuesTheJob(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("order", nil)
	d.drain("order", order(72*time.Hour))
	require.Contains(t, d.ok("list"), "after signal approved, or in 2d23h")
	require.Contains(t, d.ok("list", "--json"), `"awaits":"approved"`)
	require.Contains(t, d.run("run-now", "1", "--dry-run").err, "then waits again")
	require.Contains(t, d.run("run-now", "--task", "order", "--dry-run").err, "then waits again")

	r := d.run("signal", "1", "aproved", "null")
	require.Zero(t, r.code)
	require.Regexp(t, `^note: the job does not wait for this signal now, and keeps it: .*waits for "approved"`, r.err)
	require.Regexp(t, `(?s)waits for "approved".*\n  step +charge +done +\S+ \S+ +"ch_1\\u202e"\n  await +approved +open +20\S+ \S+ +20\S+ \S+\n  signal +aproved +not received `, d.ok("show", "1"))
	require.Regexp(t, `"awaits":"approved",.*"steps":\[{"kind":"step",.*"value":"ch_1\\u202e","size":9},{"kind":"await",.*"signals":\[{"kind":"signal","name":"aproved"`, d.ok("show", "1", "--json"))

	d.stdin = "\ufeff{\"by\": \"ada\"}\r\n"
	require.Equal(t, result{out: `{"id":1,"name":"approved","awaited":true}` + "\n"}, d.run("signal", "1", "approved", "-", "--json"))
	d.drain("order", order(72*time.Hour))
	require.Equal(t, rebase.StatusSucceeded, d.job(1).Status)
	require.Regexp(t, `await +approved +received +waited from 20.*{"by": "ada"}`, d.ok("show", "1"))
	require.Contains(t, d.fails(4, "signal", "1", "approved", "null"), "succeeded")
}

func TestShowMarksTheTimeOfEachEndedWaitAsItsBeginning(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("order", nil)
	d.exec(`
insert into rebase.steps (job, kind, name, at, deadline, sleeps, value) values
  (1, 'step', 'charge', '2020-01-01Z', null, false, '1'),
  (1, 'wait', 'rest', '2020-01-02Z', '2020-01-03Z', true, '[]'),
  (1, 'wait', 'paid', '2020-01-04Z', '2020-01-05Z', false, '[]'),
  (1, 'wait', '', '2020-01-06Z', null, false, '[null]')`)
	shown := d.ok("show", "1")
	require.Regexp(t, `charge +done +2020-01-01`, shown)
	require.Regexp(t, `rest +done +waited from 2020-01-02 \S+ +2020-01-03`, shown)
	require.Regexp(t, `paid +timed out +waited from 2020-01-04 \S+ +2020-01-05`, shown)
	require.Regexp(t, `children +done +waited from 2020-01-06`, shown)
	require.NotContains(t, d.ok("show", "1", "--json"), "waited from")
}

func TestAWaitWithoutATimeoutShowsNoDate(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("order", nil)
	d.drain("order", order(0))
	require.Regexp(t, `(?m)after signal approved$`, d.ok("list"))
	require.Regexp(t, `(?m)^run at +after signal approved$`, d.ok("show", "1"))
}

func TestSignalRefusesWhatCannotBeSent(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("order", nil)
	require.Equal(t, "rebase: signal: there is no job 2\n", d.fails(3, "signal", "2", "approved", "null"))
	require.Contains(t, d.fails(2, "signal", "approved", "1", "null"), `id "approved"`)
	require.Contains(t, d.fails(2, "signal", "1", "", "null"), "name")
	require.Contains(t, d.fails(2, "signal", "1", "approved", "{'by': 1}"), "double quotation marks")
	require.Contains(t, d.fails(2, "signal", "1", "approved", "value.json"), "rebase signal ID NAME - < FILE")
	require.Contains(t, d.fails(2, "signal", "1", "approved", `"`+strings.Repeat("x", 1<<16)+`"`), "value")
	require.NotContains(t, d.ok("show", "1"), "steps")
}

func TestShowListsTriesAndNamesTheStepsOfFailures(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("transfer", nil)
	d.drain("transfer", func(ctx context.Context, j *rebase.Job) error {
		refuse := func(context.Context) (any, error) { return nil, errors.New("closed\x1b[2J") }
		_, _, last := rebase.Try(ctx, j, "deposit", refuse, &rebase.TryOptions{MaxAttempts: 1})
		_, _, again := rebase.Try(ctx, j, "refund", refuse, &rebase.TryOptions{Backoff: func(int) time.Duration { return time.Hour }})
		return errors.Join(last, again)
	})
	shown := d.ok("show", "1")
	require.Regexp(t, `(?s)for try 2 of step "refund".*step +deposit +failed .* 1 +error: closed.*step +refund +open .*tried .* deposit +closed`, shown)
	require.NotContains(t, shown, "\x1b")
	require.Regexp(t, `"outcome":"tried".*"step":"deposit".*"state":"failed".*"tries":1,"error":"closed`, d.ok("show", "1", "--json"))
}
