package details_test

import (
	"context"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/worker/outage"
)

// A trouble lasts until a second of the test. Each write fails with its error, or hangs if that is nil.
type trouble struct {
	until int
	err   error
}

// writeDuring returns a write that succeeds after the last of the troubles.
func writeDuring(troubles []trouble) func(context.Context, bool) error {
	began := time.Now()
	return func(ctx context.Context, _ bool) error {
		for _, tr := range troubles {
			left := time.Duration(tr.until)*time.Second - time.Since(began)
			if left <= 0 || ctx.Err() != nil {
				continue
			}
			if tr.err != nil {
				return tr.err
			}
			loop.Sleep(left, ctx.Done())
		}
		return ctx.Err()
	}
}

// A rare cause of guarantee 19, which the comment of TestRoutineEventsRepeatNoFinishedWork describes.
func TestAWriteGivesUpOnlyIfItsHandlerCouldBeTheObstacle(t *testing.T) {
	t.Parallel()
	down := syscall.ECONNREFUSED
	full := &pgconn.PgError{Code: "53300"}
	queued := &pgconn.PgError{Code: "08P01", Message: "query_wait_timeout"}
	locked := &pgconn.PgError{Code: "55P03"}
	for name, c := range map[string]struct {
		deadline time.Duration // if zero, the step's context is cancelled instead
		troubles []trouble
		want     error
		seconds  float64
	}{
		"a hang without a deadline":         {0, []trouble{{60, nil}}, nil, 60},
		"a hang within the deadline":        {time.Minute, []trouble{{62, nil}}, nil, 62},
		"a hang beyond the deadline":        {20 * time.Second, []trouble{{60, nil}}, context.DeadlineExceeded, 23},
		"a slow write of a late step":       {-time.Minute, []trouble{{2, nil}}, nil, 2},
		"a lock without a deadline":         {0, []trouble{{60, locked}}, nil, 60},
		"a lock beyond the deadline":        {time.Second, []trouble{{60, locked}}, locked, 14},
		"a short hang beyond the deadline":  {time.Second, []trouble{{9, nil}}, nil, 9},
		"a short lock beyond the deadline":  {-time.Minute, []trouble{{9, locked}}, nil, 9},
		"a long hang of a late step":        {time.Second, []trouble{{60, nil}}, context.DeadlineExceeded, 10},
		"a full server after a long lock":   {0, []trouble{{30, locked}, {38, full}}, nil, 38},
		"a restart beyond the deadline":     {time.Second, []trouble{{60, down}, {62, nil}}, nil, 62},
		"a full server":                     {0, []trouble{{60, full}}, full, 10},
		"a full server beyond the deadline": {time.Second, []trouble{{60, full}}, full, 10},
		"a full pooler":                     {0, []trouble{{60, queued}}, queued, 10},
		"a full server around a restart":    {0, []trouble{{8, full}, {30, down}, {38, full}}, nil, 38},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				cancel()
				if c.deadline != 0 {
					ctx, cancel = context.WithTimeout(t.Context(), c.deadline)
					defer cancel()
				}
				began := time.Now()
				steps := &details.Steps{Handler: t.Context(), IsOutage: outage.MayPass}
				require.ErrorIs(t, details.Persist(ctx, steps, writeDuring(c.troubles)), c.want)
				require.InDelta(t, c.seconds, time.Since(began).Seconds(), 0.5)
			})
		})
	}
}

func TestAWriteAfterTheHandlerHasLockedItsJobGivesUpAtAnyLimitButNotImmediately(t *testing.T) {
	t.Parallel()
	timeout := &pgconn.PgError{Code: "57014"}
	for name, c := range map[string]struct {
		cancelled bool
		trouble   trouble
		want      error
		seconds   float64
	}{
		"a short lock":                      {false, trouble{9, timeout}, nil, 9},
		"a long lock":                       {false, trouble{60, timeout}, timeout, 10},
		"a long hang without a limit":       {false, trouble{60, nil}, nil, 60},
		"a short hang after a cancellation": {true, trouble{9, nil}, nil, 9},
		"a long hang after a cancellation":  {true, trouble{60, nil}, context.Canceled, 10},
		"a restart after a cancellation":    {true, trouble{60, syscall.ECONNREFUSED}, nil, 60},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if c.cancelled {
					cancel()
				}
				began := time.Now()
				steps := &details.Steps{Handler: t.Context(), IsOutage: outage.MayPass, MayLockRow: func() bool { return true }}
				require.ErrorIs(t, details.Persist(ctx, steps, writeDuring([]trouble{c.trouble})), c.want)
				require.InDelta(t, c.seconds, time.Since(began).Seconds(), 0.5)
			})
		})
	}
}
