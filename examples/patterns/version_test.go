package patterns_test

//lint:file-ignore SA1019 Deprecated functions must keep working.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	. "github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/rebasetest"
)

func (s *scene) loans(current int) *rebase.Worker {
	worker := s.Worker(nil)
	Loan.Handle(worker, Loans{
		Current: current,
		Check:   func(context.Context) (any, error) { return s.note("check"), nil },
		Pay:     func(context.Context) (any, error) { return s.note("pay"), nil },
	}.Handle, &rebase.TaskOptions{PerStep: true}) // Strict would stop the jobs without a version
	return worker
}

func TestOnlyALoanThatBeginsWithTheNewVersionIsChecked(t *testing.T) {
	s := newScene(t)
	run := func(worker *rebase.Worker) {
		_, err := worker.RunOnce(t.Context())
		require.NoError(t, err)
	}
	enqueue(s, Loan, "without the step")
	s.Once(string(Loan), nil, func(ctx context.Context, job *rebase.Job) error {
		return job.Sleep(ctx, "cool-off", 14*24*time.Hour)
	})
	enqueue(s, Loan, "version 1")
	run(s.loans(1))
	s.called()
	enqueue(s, Loan, "version 2")
	run(s.loans(2))
	s.called("check")
	rebasetest.Advance(t, s.Pool, 14*24*time.Hour)
	run(s.loans(2))
	s.called("check", "pay", "pay", "pay")
}
