package dashboard_test

// Panics and long errors, from the handler to the log and the job's page.

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheLogAndThePageShowTheLineOfAPanic(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	_, _, line, _ := runtime.Caller(0)
	bugs := []func(){
		func() { panic("boom") },
		func() { panic(strings.Repeat("long ", 1000)) },
		func() { fmt.Fprint((*strings.Builder)(nil), "x") },
		func() { _ = (*pgxpool.Pool)(nil).QueryRow(t.Context(), "select") },
		func() { runtime.Goexit() },
	}
	repeats := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			defer func() {
				if v := recover(); v != nil {
					panic(v)
				}
			}()
			return next(ctx, job)
		}
	}
	s := newSite(t, ann())
	for i, bug := range bugs {
		plain := func(context.Context, *rebase.Job) error {
			bug()
			return nil
		}
		step := func(ctx context.Context, job *rebase.Job) error {
			_, err := rebase.Step(ctx, job, "send", func(ctx context.Context) (int, error) { return 0, plain(ctx, job) })
			return err
		}
		parallel := func(ctx context.Context, job *rebase.Job) (err error) {
			var steps sync.WaitGroup
			steps.Go(func() { err = step(ctx, job) })
			steps.Wait()
			return err
		}
		origin := fmt.Sprintf("at dashboard/panic_test.go:%d in ", line+2+i)
		for n, handler := range []rebase.Handler{plain, repeats(repeats(step)), parallel} {
			id := s.Enqueue("a", &rebase.EnqueueOptions{MaxAttempts: 1})
			s.Once("a", nil, handler)
			require.Contains(t, s.Job(id).History[0].Error, origin)
			require.Contains(t, s.get(jobPath(id)).text(), origin)
			s.Logged(n+1, "job failed for good", origin)
		}
	}
}

func TestThePageMarksACutErrorAndHasTheWholeOneAfterRedact(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) {
		j.LastError = strings.ReplaceAll(j.LastError, "secret", "*")
		for i, a := range j.History {
			j.History[i].Error = strings.ReplaceAll(a.Error, "secret", "*")
		}
	})
	fail := func(text string) (path string) {
		id := s.Enqueue("a", &rebase.EnqueueOptions{MaxAttempts: 1})
		s.Once("a", nil, func(context.Context, *rebase.Job) error { return errors.New(text) })
		return jobPath(id)
	}
	path := fail(strings.Repeat("secret ", 30) + strings.Repeat("ä", 300) + "<script>secret\x1b end")
	text := s.get(path).text()
	require.Contains(t, text, "ä… (cut)")
	require.Regexp(t, `The whole last error.*<script>\*.* end`, text)
	require.NotContains(t, text, "secret")
	require.NotRegexp(t, `ä|\(cut\)|whole last error`, siteOn(t, s.Rig, nil).get(path).text(), "a user who may see no errors")
	require.NotRegexp(t, `\(cut\)|whole last error`, s.get(fail(strings.Repeat("ä", 500))).text())
}
