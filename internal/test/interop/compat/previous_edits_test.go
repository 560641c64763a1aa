package compat

// The changelog's upgrade steps that edit a workflow are safe for the jobs that wait during the deploy, also if an old
// worker continues a job. testdata/programs/unedited has the workflows before these edits.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// bankSQL creates a bank that gives the answers of a job's payload in turn, and then repeats the last one.
const bankSQL = `
create table effects (id serial, job bigint, name text);
create function charge(job bigint) returns text language sql as $$
  insert into effects (job, name)
  select j.id, coalesce(j.payload ->> (select count(*)::int from effects e where e.job = j.id), j.payload ->> -1)
  from rebase.jobs j
  where j.id = charge.job
  returning name
$$`

var ErrDeclined = errors.New("declined")

type receipt struct {
	ID       string
	Declined bool
}

// edited has the workflows after the upgrade steps.
type edited struct{ *harness.Rig }

func (e edited) bank(job *rebase.Job) (charge, chargeOrDecline func(context.Context) (receipt, error)) {
	charge = func(ctx context.Context) (receipt, error) {
		var answer string
		if err := e.Pool.QueryRow(ctx, `select charge($1)`, job.ID).Scan(&answer); err != nil {
			return receipt{}, err
		}
		switch answer {
		case "paid":
			return receipt{ID: "r"}, nil
		case "declined":
			return receipt{}, ErrDeclined
		}
		return receipt{}, errors.New(answer)
	}
	return charge, func(ctx context.Context) (receipt, error) {
		r, err := charge(ctx)
		if errors.Is(err, ErrDeclined) {
			return receipt{Declined: true}, nil
		}
		return r, err
	}
}

func (edited) await(ctx context.Context, job *rebase.Job) error {
	_, _, err := rebase.Signal[any]("go").Await(ctx, job, time.Hour)
	return err
}

func (e edited) finish(ctx context.Context, job *rebase.Job, effect string) error {
	if err := e.await(ctx, job); err != nil {
		return err
	}
	_, err := e.Pool.Exec(ctx, `insert into effects (job, name) values ($1, $2)`, job.ID, effect)
	return err
}

func (e edited) chargeOnce(ctx context.Context, job *rebase.Job) error {
	charge, chargeOrDecline := e.bank(job)
	call := charge
	if job.Version >= 2 {
		call = chargeOrDecline
	}
	receipt, err := rebase.Step(ctx, job, "card", call)
	if receipt.Declined || errors.Is(err, ErrDeclined) {
		return e.finish(ctx, job, "cancelled")
	}
	if err != nil {
		return err
	}
	return e.finish(ctx, job, "shipped")
}

func (e edited) chargeUntilPaid(ctx context.Context, job *rebase.Job) error {
	charge, chargeOrDecline := e.bank(job)
	for round := 1; ; round++ {
		name, call := "card", charge
		if job.Version >= 2 {
			name, call = fmt.Sprint("card ", round), chargeOrDecline
		}
		receipt, err := rebase.Step(ctx, job, name, call)
		switch declined := receipt.Declined || errors.Is(err, ErrDeclined); {
		case declined:
			if err := e.await(ctx, job); err != nil {
				return err
			}
		case err != nil:
			return err
		default:
			return e.finish(ctx, job, "shipped")
		}
	}
}

func (e edited) setSum(ctx context.Context, job *rebase.Job) error {
	sum := func(context.Context) int { return 42 }
	n, err := rebase.Step(ctx, job, "sum", func(ctx context.Context) (*int, error) { return new(sum(ctx)), nil })
	if n != nil {
		err = job.SetResult(n)
	}
	if err != nil {
		return err
	}
	return e.finish(ctx, job, "shipped")
}

func (e edited) payInTx(ctx context.Context, job *rebase.Job) error {
	pay := fmt.Sprintf(`insert into effects (job, name) values (%d, 'paid')`, job.ID)
	_, err := rebase.StepTx(ctx, job, "pay", func(ctx context.Context, tx pgx.Tx) (struct{}, error) {
		_, err := tx.Exec(ctx, pay)
		return struct{}{}, err
	})
	if err != nil {
		return err
	}
	return e.finish(ctx, job, "shipped")
}

// takeTurn ends each wait and each backoff, and runs the jobs with a library.
func (e edited) takeTurn(t *testing.T, library string) {
	e.Exec(`select rebase.signal(j.id, c.awaits) from rebase.jobs j join rebase.conditions c on c.id = j.id and c.due = j.run_at and c.awaits is not null`)
	e.Exec(`update rebase.jobs j set run_at = now() where status = 'pending' and (attempts > 0 or ` + isStopped + `)`)
	if library == previous {
		run(t, build(t, previous, "unedited"), e.Pool)
		return
	}
	require.NoError(t, e.Q.Migrate(t.Context()))
	w := e.Worker(&rebase.WorkerOptions{Backoff: func(int) time.Duration { return time.Hour }})
	w.Register("card", e.chargeOnce, &rebase.TaskOptions{Version: 2})
	w.Register("loop", e.chargeUntilPaid, &rebase.TaskOptions{Version: 2})
	w.Register("sum", e.setSum, nil)
	w.Register("pay", e.payInTx, nil)
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
}

func TestTheChangelogsEditsOfWorkflowsAreSafeForWaitingJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	cases := []struct {
		task    string
		answers []string
		effects string // a regular expression, because a job of the old code is charged again after a decline
	}{
		{"card", []string{"paid"}, "paid shipped"},
		{"card", []string{"declined"}, "(declined )+cancelled"},
		{"card", []string{"timeout", "declined"}, "timeout (declined )+cancelled"},
		{"loop", []string{"declined", "paid"}, "declined paid shipped"},
		{"sum", nil, "shipped"},
		{"pay", nil, "paid shipped"},
	}
	const old = previous
	for name, turns := range map[string][]string{
		"an upgrade":   {old, old, today},
		"both in turn": {old, today, old, today},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := edited{databaseOf(t, previous)}
			e.Exec(bankSQL)
			want := map[int64]string{}
			for _, library := range turns {
				for _, c := range cases {
					job, err := e.Q.Enqueue(t.Context(), c.task, c.answers, nil)
					require.NoError(t, err)
					want[job.ID] = c.effects
				}
				e.takeTurn(t, library)
			}
			for range 4 {
				e.takeTurn(t, today)
			}

			for id, effects := range want {
				job := e.Job(id)
				require.Equal(t, rebase.StatusSucceeded, job.Status, "%s %s: %s", job.Task, job.Payload, job.LastError)
				got := harness.Ask[string](e.Rig, `select string_agg(name, ' ' order by id) from effects where job = $1`, id)
				require.Regexp(t, "^"+effects+"$", got, "job %d", id)
				require.Contains(t, []string{"", "42"}, string(job.Result), "the old code loses a result that it sets before a wait")
			}
			require.Positive(t, harness.Ask[int](e.Rig, `select count(*) from rebase.details where result = '42'`))
		})
	}
}

func TestABadSignalCanBeDroppedAfterAnOldWorkerHasMadeItsJobADeadLetter(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r, ctx := harness.NewRig(t), t.Context()
	var amount int
	awaitAmount := func(ctx context.Context, job *rebase.Job) (err error) {
		amount, _, err = rebase.Signal[int]("amount").Await(ctx, job, time.Hour)
		return err
	}
	id := r.Enqueue("approve", &rebase.EnqueueOptions{MaxAttempts: 1})
	require.NoError(t, rebase.Signal[string]("amount").Send(ctx, r.Q, id, "seven"))
	require.NoError(t, rebase.Signal[int]("amount").Send(ctx, r.Q, id, 7))
	r.Once("approve", nil, awaitAmount)
	r.Exec(`update rebase.jobs j set run_at = now() where ` + isStopped)
	run(t, build(t, previous, "unedited"), r.Pool)
	require.Equal(t, rebase.StatusFailed, r.Status(id))

	require.NoError(t, r.Q.Retry(ctx, id))
	r.Once("approve", nil, awaitAmount)
	_, command, found := strings.Cut(r.Job(id).LastError, "--drop-signal ")
	require.True(t, found, r.Job(id).LastError)
	var edit rebase.Edit
	_, err := fmt.Sscanf(command, "%d", &edit.DropSignal)
	require.NoError(t, err)
	require.NoError(t, r.Q.Edit(ctx, id, edit))
	r.Once("approve", nil, awaitAmount)
	require.Equal(t, rebase.StatusSucceeded, r.Status(id))
	require.Equal(t, 7, amount)
}

func TestTheTestedEditsOfWorkflowsAreThoseOfTheChangelog(t *testing.T) {
	t.Parallel()
	skipInADownloadedModule(t)
	read := func(name string) string {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		return string(text)
	}
	layout := regexp.MustCompile(`//.*|\s`)
	code := map[string]string{
		"-": layout.ReplaceAllString(read("testdata/programs/unedited/main.go"), ""),
		"+": layout.ReplaceAllString(read("previous_edits_test.go"), ""),
	}
	edits := 0
	for _, block := range regexp.MustCompile("(?s)```diff\n(.*?)\n *```").FindAllStringSubmatch(read(harness.Root("CHANGELOG.md")), -1) {
		if !strings.Contains(block[1], "rebase.Step") {
			continue
		}
		edits++
		for line := range strings.Lines(block[1]) {
			line = layout.ReplaceAllString(line, "")
			require.True(t, strings.Contains(code[line[:1]], line[1:]), "no workflow has the line %s", line)
		}
	}
	require.Equal(t, 3, edits)
}
