package progress

// Try. A job that waits for its next try is in a wait like any other, so the model of steps_test.go applies.

import (
	"context"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func (m *stepModel) tries() []ending {
	return []ending{
		m.ending("tries again much later", false, rebase.ReasonRetry, try(long, 1000)),
		m.ending("tries again after a moment", true, "", try(moment, 2)),
		m.ending("uses its only try", false, "", try(long, 1)),
	}
}

// try makes a try that fails. It requires that the step fails in its last try, and in no other.
func try(delay time.Duration, most int) wait {
	return func(ctx context.Context, _ *rebase.Queue, j *rebase.Job) error {
		boom := func(context.Context) (bool, error) { return false, harness.ErrBoom }
		_, failed, err := rebase.Try(ctx, j, fmt.Sprint("try ", most), boom, &rebase.TryOptions{MaxAttempts: most, Backoff: harness.At(delay)})
		if err != nil {
			return err
		}
		if failed == nil || failed.Tries != most {
			return fmt.Errorf("a step with %d tries has ended with %v", most, failed)
		}
		return nil
	}
}
