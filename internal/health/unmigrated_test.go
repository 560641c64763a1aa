package health_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAMissingMigrationIsReportedIfTheOptionsOfAWorkerNeedIt(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(29)
	verdictWith := func(task string, opts *rebase.TaskOptions) *health.Report {
		w := r.Worker(nil)
		w.Register(task, harness.Succeed, opts)
		r.Start(w)
		r.Until(func() bool {
			return harness.Ask[bool](r, `select exists (select from rebase.workers where $1 = any(tasks))`, task)
		}, "the heartbeat")
		report, err := health.Of(t.Context(), r.Q)
		require.NoError(t, err)
		return report
	}
	require.Empty(t, verdictWith("mail", &rebase.TaskOptions{PerStep: true}).Findings)

	report := verdictWith("order", &rebase.TaskOptions{Strict: true})
	require.Equal(t, health.Watch, report.Level)
	require.Equal(t, []health.Kind{health.KindUnmigrated}, kinds(report))
	require.Regexp(t, `needs version 30 of the schema`, report.Findings[0].Sentence)
	require.Contains(t, report.Findings[0].Sentence, "no effect")

	report = verdictWith("payment", &rebase.TaskOptions{Version: 1})
	require.Contains(t, report.Findings[0].Sentence, "Each attempt of its tasks with a Version fails")
	r.Logged(1, "WARN", "each attempt of a task with a Version fails", "payment")
	require.Empty(t, r.Log.Matching("no effect", "payment"))

	require.NoError(t, r.Q.Migrate(t.Context()))
	require.Empty(t, verdictWith("other", nil).Findings)
}

func TestTheFindingOnAMigrationNamesTheLiveWorkerThatNeedsTheNewest(t *testing.T) {
	t.Parallel()
	s := sceneOn(t, harness.NewRigOn(t, pgtest.Empty(t)))
	s.MigrateTo(29)
	s.addWorker("a", "mail", `{}`)
	s.addDeadWorker("b", "mail", `{"defaults": {"schema": 31}}`)
	require.NotContains(t, kinds(s.verdict()), health.KindUnmigrated)
	s.addWorker("c", "mail", `{"defaults": {"schema": 29}}`)
	require.NotContains(t, kinds(s.verdict()), health.KindUnmigrated)

	s.addWorker("e", "mail", `{"defaults": {"schema": 30}}`)
	s.addWorker("d", "mail", `{"defaults": {"schema": 30}}`)
	f := s.findingOf(s.Stats(), health.KindUnmigrated)
	require.Equal(t, "d", f.Worker)
	require.Contains(t, f.Sentence, "Worker d needs version 30 of the schema")
	require.Contains(t, f.Next, "Run “rebase migrate”.")
}
