package compat

// TaskOptions.Strict during a deploy or a rollback. It leaves steps of the kind "failed" and the outcome "stopped", which
// the thirteenth release does not know.

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The program parents also has this task.
const (
	permit  rebase.Workflow[string, string] = "permit"
	granted rebase.Signal[string]           = "granted"
)

// runPermits runs the due permits with today's strict handler, which ignores the error of its step.
func (s *site) runPermits(step string) {
	w := s.As(s.user).Worker(nil)
	permit.Handle(w, func(ctx context.Context, job *rebase.Job, payload string) (string, error) {
		mail, _ := rebase.Step(ctx, job, step, func(context.Context) (string, error) {
			if payload == "tolerated" {
				return "", harness.ErrBoom
			}
			return "today", nil
		})
		by, _, err := granted.Await(ctx, job, 0)
		return mail + " " + by, err
	}, &rebase.TaskOptions{Strict: true})
	_, err := w.RunOnce(s.T.Context())
	require.NoError(s.T, err)
}

// strictJobs returns a job that waits after a tolerated failure, and one that a renamed step has stopped.
func strictJobs(t *testing.T, release string) (s *site, tolerated, stopped int64) {
	s = siteOf(t, release)
	s.migrate()
	ids := s.enqueueEach("permit", "tolerated", "stopped")
	tolerated, stopped = ids["tolerated"], ids["stopped"]
	s.runPermits("mail")
	require.Equal(t, []int64{tolerated}, harness.List[int64](s.Rig, `select job from rebase.steps where kind = 'failed'`))
	require.NoError(t, granted.Send(t.Context(), s.Q, stopped, "ann"))
	s.runPermits("letter")
	require.Equal(t, 1, s.Count(`id = $1 and status = 'pending' and history -> -1 ->> 'outcome' = 'stopped'`, stopped))
	return s, tolerated, stopped
}

// commandLine runs the command line of a release, and returns its output.
func (s *site) commandLine(t *testing.T, release string, args ...any) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), build(t, release, commandLine))
	for _, arg := range args {
		cmd.Args = append(cmd.Args, fmt.Sprint(arg))
	}
	cmd.Env = append(os.Environ(), "DATABASE_URL="+pgtest.URL(t, s.Pool))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, string(out))
	return string(out)
}

func TestAReleasedWorkerContinuesAStoppedJobAndOneWithAToleratedFailure(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, thirteenthRelease, func(t *testing.T, release string) {
		s, tolerated, stopped := strictJobs(t, release)
		require.NoError(t, granted.Send(t.Context(), s.Q, tolerated, "bob"))
		s.Exec(`update rebase.jobs set run_at = now() where id = $1`, stopped)
		s.startParents(t, release)
		s.requireResult(tolerated, "released bob") // the failure was not taken for a value
		s.requireResult(stopped, "today ann")
	})
}

func TestAReleasedCommandLineShowsAndCancelsStrictJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, thirteenthRelease, func(t *testing.T, release string) {
		s, tolerated, stopped := strictJobs(t, release)
		s.commandLine(t, release, "migrate")
		s.commandLine(t, release, "check")
		require.Contains(t, s.commandLine(t, release, "list", "--status", "pending"), "permit")
		require.Contains(t, s.commandLine(t, release, "show", tolerated), "granted")
		require.Contains(t, s.commandLine(t, release, "show", stopped), `step "letter" is new`)
		for _, id := range []int64{tolerated, stopped} {
			s.commandLine(t, release, "cancel", id)
			s.Ends(id, rebase.StatusCancelled)
		}
	})
}
