package compat

// The deprecated recipes of examples/patterns, which users have imported or copied. The program recipes runs them.

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// The signals of the program recipes.
const answered, happened rebase.Signal[map[string]string] = "answered", "happened"

// siteOf returns a queue with the schema of a release. Its user has only the grants that the release documents for workers.
func siteOf(t *testing.T, release string) *site {
	s := newSite(t, today)
	s.As(s.owner).ApplyFiles(0, versionOf(t, release))
	grantFrom(s.Rig, "testdata/grants/"+release+".sql", s.user, []string{"worker"})
	return s
}

func (s *site) migrate() { require.NoError(s.T, s.As(s.owner).Q.Migrate(s.T.Context())) }

func (s *site) startRecipes(t *testing.T, library string) (kill func()) {
	return start(t, build(t, library, "recipes"), s.Pool, "", "ROLE="+s.user)
}

// enqueueEach enqueues a job for each payload, and returns the ids by payload.
func (s *site) enqueueEach(task string, payloads ...string) map[string]int64 {
	ids := map[string]int64{}
	for _, payload := range payloads {
		ids[payload] = harness.One(s.T)(s.Q.Enqueue(s.T.Context(), task, payload, nil))
	}
	return ids
}

func (s *site) pause(tasks ...string) {
	for _, task := range tasks {
		require.NoError(s.T, s.Q.PauseTask(s.T.Context(), task))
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

func (s *site) skipWait(id int64) {
	tx := s.Begin(pgx.TxOptions{})
	rebasetest.SkipWait(s.T, tx, s.Job(id))
	require.NoError(s.T, tx.Commit(s.T.Context()))
}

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

func TestTheOldRecipesForChildrenWorkAcrossAnUpgradeAndARollback(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, twelfthRelease, func(t *testing.T, release string) {
		for name, c := range map[string]struct {
			begins, ends  string // the libraries
			migratesFirst bool   // otherwise the jobs begin to wait on the release's schema
		}{
			"an upgrade":         {begins: release, ends: today},
			"only the migration": {begins: release, ends: release},
			"today's code":       {begins: today, ends: today, migratesFirst: true},
			"a rollback":         {begins: today, ends: release, migratesFirst: true},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := siteOf(t, release)
				if c.migratesFirst {
					s.migrate()
				}
				kill := s.startRecipes(t, c.begins)
				finish := s.beginRecipes()
				s.migrate()
				if c.ends != c.begins {
					kill()
					s.startRecipes(t, c.ends)
				}
				finish()
			})
		}
	})
}

// beginRecipes lets jobs of each recipe begin to wait. The returned function ends each wait in another way, and checks the results.
func (s *site) beginRecipes() (finish func()) {
	t, ctx := s.T, s.T.Context()
	s.pause("render", "shipment")
	pages := s.enqueueEach("publish", "news", "draft")
	offers := s.enqueueEach("offer", "accepted", "declined: too low", "expired")
	deliveries := s.enqueueEach("delivery", "succeeded", "failed", "cancelled", "deleted", "recalled", "late")
	s.untilAll(waits, "publish", "offer", "delivery")

	return func() {
		s.skipWait(offers["expired"]) // the signals below wake the worker
		s.skipWait(deliveries["late"])
		require.NoError(t, s.Q.Cancel(ctx, pages["draft"], ""))
		require.NoError(t, answered.Send(ctx, s.Q, offers["accepted"], map[string]string{"Kind": "accepted"}))
		require.NoError(t, answered.Send(ctx, s.Q, offers["declined: too low"], map[string]string{"Kind": "declined", "Reason": "too low"}))
		require.NoError(t, s.Q.Delete(ctx, s.jobWith("shipment", "deleted")))
		require.NoError(t, happened.Send(ctx, s.Q, deliveries["recalled"], map[string]string{"Kind": "recalled"}))
		for want, id := range offers {
			s.requireResult(id, want)
		}
		s.Until(func() bool { return harness.Ask[bool](s.Rig, `select not exists (select from rebase.nudges)`) }, "a pass has seen the cancellation")

		s.resume("render", "shipment")
		s.requireResult(pages["news"], "published at /news")
		s.requireResult(s.jobWith("render", "draft"), "/draft") // only the children of Start end with their parent
		for want, id := range deliveries {
			s.requireResult(id, want)
		}
		for _, parcel := range []string{"recalled", "late"} {
			require.NoError(t, s.Q.Cancel(ctx, s.jobWith("shipment", parcel), ""))
		}
		s.untilAll(`status = 'succeeded'`, "watch") // the report to an ended job is dropped
	}
}
