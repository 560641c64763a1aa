package compat

// A site has the roles of an application. Its methods that enqueue, signal and pause use SQL, because they also run on
// the schemas of releases, where today's library does not work.

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A site is an empty database with the roles of an application.
type site struct {
	*harness.Rig
	owner, user string
	migrators   map[string]string // the roles that may migrate, by their kind
	command     []string          // starts the program tour
	patience    time.Duration     // for each start of the program
}

func newSite(t *testing.T, library string) *site {
	s := &site{command: []string{build(t, library, "tour")}, patience: time.Minute}
	s.Rig = harness.NewRigOn(t, pgtest.Empty(t))
	s.migrators = s.Migrators()
	s.owner = s.migrators["owner"]
	s.user = s.NewRole("user")
	return s
}

// siteOf returns a queue with the schema of a release. Its user has only the grants that the release documents for workers.
func siteOf(t *testing.T, release string) *site {
	s := newSite(t, today)
	s.As(s.owner).ApplyFiles(0, versionOf(t, release))
	grantFrom(s.Rig, grantsOf(release), s.user, []string{"worker"})
	return s
}

// databaseOf returns an empty database with the schema of a release.
func databaseOf(t *testing.T, release string) *harness.Rig {
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(versionOf(t, release))
	return r
}

func (s *site) migrate() { require.NoError(s.T, s.As(s.owner).Q.Migrate(s.T.Context())) }

// enqueueEach enqueues a job for each payload, and returns the ids by payload.
func (s *site) enqueueEach(task string, payloads ...string) map[string]int64 {
	ids := map[string]int64{}
	for _, payload := range payloads {
		ids[payload] = harness.Ask[int64](s.Rig, `select rebase.enqueue($1, to_jsonb($2::text))`, task, payload)
	}
	return ids
}

func (s *site) pause(tasks ...string) {
	for _, task := range tasks {
		s.Exec(`insert into rebase.paused (task) values ($1)`, task)
	}
}

func (s *site) resume(tasks ...string) {
	for _, task := range tasks {
		require.NoError(s.T, s.Q.ResumeTask(s.T.Context(), task))
	}
}

// untilAll waits until each job of the tasks fulfils the condition.
func (s *site) untilAll(condition string, tasks ...string) {
	s.T.Helper()
	s.Until(func() bool { return s.Count(`task = any($1) and not (`+condition+`)`, tasks) == 0 }, "%v: %s", tasks, condition)
}

const waits = `status = 'pending' and runs > 0 and run_at > now()`

// jobWith returns the id of the only job with the task and the payload.
func (s *site) jobWith(task, payload string) int64 {
	return harness.Ask[int64](s.Rig, `select (select id from rebase.jobs where task = $1 and payload = to_jsonb($2::text))`, task, payload)
}

// requireResult waits until the job has succeeded in its first attempt.
func (s *site) requireResult(id int64, want string) {
	s.T.Helper()
	job := s.Ends(id, rebase.StatusSucceeded)
	require.JSONEq(s.T, `"`+want+`"`, string(job.Result))
	require.Equal(s.T, 1, s.Count(`id = $1 and attempts = 1`, id), want)
}

// commandLine runs the command line of the previous release, and returns its output.
func (s *site) commandLine(t *testing.T, args ...any) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), build(t, previous, commandLine))
	for _, arg := range args {
		cmd.Args = append(cmd.Args, fmt.Sprint(arg))
	}
	cmd.Env = append(os.Environ(), "DATABASE_URL="+pgtest.URL(t, s.Pool))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, string(out))
	return string(out)
}
