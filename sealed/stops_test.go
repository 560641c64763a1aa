package sealed_test

// What an operator sees of jobs that wait for a key, and that have neither steps nor other details.

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/sealed"
)

var plainHandlers = map[string]func(*rebase.Worker){
	"handler": func(w *rebase.Worker) {
		PrintLetter.Handle(w, func(context.Context, *rebase.Job, letter) error { return nil }, nil)
	},
	"batch": func(w *rebase.Worker) {
		PrintLetter.HandleBatch(w, func(context.Context, rebase.Batch[letter]) error { return nil }, nil)
	},
}

// A backlog has letters that the key "2026" has sealed, and workers that lack it.
type backlog struct {
	*harness.Rig
	register func(*rebase.Worker)
}

const letters = 30

func newBacklog(t *testing.T, register func(*rebase.Worker)) backlog {
	deploy(t, "2026")
	b := backlog{harness.NewRig(t), register}
	for range letters {
		harness.One(t)(PrintLetter.Enqueue(t.Context(), b.Q, sealed.Of(ada), nil))
	}
	deploy(t, "eu:2027")
	b.workAfter("0")
	return b
}

func (b backlog) workAfter(interval string) {
	b.Later(interval)
	w := b.Worker(nil)
	b.register(w)
	_, err := w.RunOnce(b.T.Context())
	require.NoError(b.T, err)
}

func (b backlog) verdict() *health.Report {
	report, err := health.Of(b.T.Context(), b.Q)
	require.NoError(b.T, err)
	return report
}

func (b backlog) page(path string) string {
	page := httptest.NewRecorder()
	pages := dashboard.New(b.Q, &dashboard.Options{Operator: func(*http.Request) string { return "ada" }})
	pages.ServeHTTP(page, httptest.NewRequestWithContext(b.T.Context(), http.MethodGet, path, nil))
	require.Equal(b.T, http.StatusOK, page.Code, path)
	return page.Body.String()
}

func TestJobsThatWaitForAKeyAreAFindingUntilItIsDeployed(t *testing.T) {
	pgtest.InCheck(t)
	for name, register := range plainHandlers {
		t.Run(name, func(t *testing.T) {
			b := newBacklog(t, register)
			b.IdleWorker(string(PrintLetter))
			require.Empty(t, b.verdict().Findings, "a rolling deploy stops jobs briefly")
			b.workAfter("2 min")
			require.Equal(t, health.Watch, b.verdict().Level)

			b.workAfter("14 min")
			report := b.verdict()
			require.Equal(t, health.Act, report.Level)
			require.Len(t, report.Findings, 1)
			f := report.Findings[0]
			require.Equal(t, health.KindStopped, f.Kind)
			require.Regexp(t, `at least 30 jobs have stopped.*the key "2026" is missing.*deploy the key`, f.Sentence)
			require.Equal(t, rebase.ReasonStopped, b.Explain(f.Job).Reason)
			require.Contains(t, b.Explain(f.Job).String(), "deploy the key")
			require.Contains(t, b.page("/"), "30 jobs have stopped")
			require.Contains(t, b.page(fmt.Sprint("/job?id=", f.Job)), "deploy the key")

			deploy(t, "eu:2027", "2026")
			b.workAfter("5 min")
			require.Equal(t, letters, b.Count(`status = 'succeeded' and attempts = 1`))
			require.Empty(t, b.verdict().Findings)
		})
	}
}

func TestTheRecordOfAStopIsDeletedWithItsJob(t *testing.T) {
	const records = `select count(*) from rebase.details`
	b := newBacklog(t, plainHandlers["batch"])
	require.Equal(t, letters, harness.Ask[int](b.Rig, records))
	b.Exec(`delete from rebase.jobs`)
	b.workAfter("0")
	require.Zero(t, harness.Ask[int](b.Rig, records))
}

func TestTheJobsThatWaitForAKeyShareOneLineOfTheLog(t *testing.T) {
	for name, register := range plainHandlers {
		t.Run(name, func(t *testing.T) {
			b := newBacklog(t, register)
			require.Len(t, b.Log.Matching("a job has stopped"), 1)
			require.Len(t, b.Log.Matching("because the worker lacks a key", "2026", "deploy the key"), 1)
			require.Empty(t, b.Log.Matching("stored steps"))
		})
	}
}

func TestTheStopForAKeyMatchesErrMismatch(t *testing.T) {
	s := readers["step"](t)
	var returned, cause error
	s.prints(func(ctx context.Context, job *rebase.Job) (l letter, _ error) {
		l, returned = rebase.Step(ctx, job, "fetch", s.fetch)
		cause = context.Cause(ctx)
		return l, returned
	})
	deploy(t, "eu:2027")
	s.requireStop(`the key "2026" is missing`)
	require.ErrorIs(t, returned, rebase.ErrMismatch)
	require.ErrorIs(t, cause, rebase.ErrMismatch)
}
