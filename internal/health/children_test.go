package health_test

// The waits for a child and for the first of several events.

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// waitingParents returns parents whose children have waited for their time for an hour.
func (s *scene) waitingParents() harness.Parents {
	p := s.Parents()
	for _, id := range []int64{p.Calls, p.Selects} {
		s.must(rebase.Signal[any]("early").Send(s.ctx, s.Q, id, nil))
	}
	s.PassAll()
	s.Exec(`update rebase.jobs set run_at = now() + interval '1 day' where task = 'ship'`)
	s.AgeJobs("1 hour")
	s.IdleWorker("check", "order", "ship")
	return p
}

func TestASignalIsNotWrongForAJobThatAwaitsAChildOrSeveralEvents(t *testing.T) {
	pgtest.InCheck(t)
	s := newScene(t)
	s.waitingParents()
	s.finds()
}

func TestTheVerdictNamesTheChildThatKeepsItsParentWaiting(t *testing.T) {
	pgtest.InCheck(t)
	s := newScene(t)
	p := s.waitingParents()
	s.Exec(`update rebase.jobs set runs = 400 where id = $1`, p.Calls)
	f := s.finds(health.KindLooping).Findings[0]
	require.Equal(t, health.Watch, f.Level)
	require.Equal(t, p.Called, f.Job)
	require.Contains(t, f.Rest, fmt.Sprintf("Job %d of ship is due in", p.Called))
}

func TestTenThousandWaitingParentsCauseNoFinding(t *testing.T) {
	pgtest.InCheck(t)
	s := newScene(t)
	p := s.waitingParents()
	s.Exec(`
		with made as (
			insert into rebase.jobs (task, runs, detailed, created_at, updated_at, run_at)
			select j.task, j.runs, true, j.created_at, j.updated_at, j.run_at from rebase.jobs j, generate_series(1, 10000) where j.id = $1
			returning id, run_at
		), waits as (
			insert into rebase.conditions (id, awaits, due) select id, 'result of parcel', run_at from made
		)
		insert into rebase.steps (job, kind, name, at, value, signals, children)
		select made.id, e.kind, e.name, e.at, e.value, e.signals, e.children from made, rebase.steps e where e.job = $1`, p.Calls)
	s.Exec(`delete from rebase.nudges`) // a pass would release none of them
	s.finds()
}
