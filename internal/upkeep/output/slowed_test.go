package output

// When a worker reports that output slows it, without a database.

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/upkeep"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// tooMuchText is an Output for which a worker stops starting jobs.
type tooMuchText struct{}

func (tooMuchText) HoldResult(*dispatch.Attempt) int { return 4 << 20 }

// A slowedWriter has a result that waits for too much text of the task "build".
type slowedWriter struct {
	*Writer
	result     *dispatch.Attempt
	log        strings.Builder
	heartbeats int
}

func newSlowedWriter() *slowedWriter {
	s := new(slowedWriter)
	d := dispatch.New(dispatch.Config{
		Concurrency: 1, Lease: lease.Lease(time.Hour), Handlers: context.Background(), Base: context.Background(),
		Start: func(a *dispatch.Attempt) { s.result = a },
	}, []*dispatch.Task{{Name: "build", Limit: 1}})
	d.Receive(time.Now(), &dispatch.Claim{Token: 1, Attempts: []dispatch.Attempt{{Task: "build"}}})
	s.result.Output(func() dispatch.Output { return tooMuchText{} })
	d.Finish(s.result, dispatch.Outcome{Kind: history.Succeeded}, time.Now())
	s.Writer = NewWriter(upkeep.Env{Dispatcher: d, Log: slog.New(slog.NewTextHandler(&s.log, nil))}, func() { s.heartbeats++ })
	return s
}

func (s *slowedWriter) begin(statements int, now time.Time) {
	for range statements {
		s.watchBacklog(now)
	}
}

func (s *slowedWriter) warnings() int { return strings.Count(s.log.String(), "task=build") }

func TestABurstOfOutputIsNotReportedButABacklogIs(t *testing.T) {
	t.Parallel()
	s, now := newSlowedWriter(), time.Now()
	s.begin(15, now)
	require.Empty(t, s.SlowedBy(now))
	require.Zero(t, s.warnings())
	require.Zero(t, s.heartbeats)
	for range 2 {
		s.begin(1, now)
		require.Equal(t, "build", s.SlowedBy(now))
		require.Equal(t, 1, s.warnings())
		require.Equal(t, 1, s.heartbeats)
	}
}

func TestABacklogEndsAMinuteAfterItsTextWasLastBehind(t *testing.T) {
	t.Parallel()
	s, now := newSlowedWriter(), time.Now()
	s.begin(16, now)
	s.Dispatcher.OutputStored(s.result)
	s.begin(1, now.Add(time.Second))
	require.Equal(t, "build", s.SlowedBy(now.Add(time.Minute-1)))
	require.Empty(t, s.SlowedBy(now.Add(time.Minute)))
}

func TestANewBacklogIsCountedFromItsStart(t *testing.T) {
	t.Parallel()
	s, now := newSlowedWriter(), time.Now()
	s.begin(16, now)
	now = now.Add(time.Minute)
	s.begin(15, now)
	require.Empty(t, s.SlowedBy(now))
	s.begin(1, now)
	require.Equal(t, "build", s.SlowedBy(now))
	require.Equal(t, 2, s.heartbeats)
	require.Equal(t, 1, s.warnings())
}

func TestALastingBacklogCausesAWarningEveryTenMinutes(t *testing.T) {
	t.Parallel()
	s, now := newSlowedWriter(), time.Now()
	s.begin(16, now)
	for range 20 {
		now = now.Add(30 * time.Second)
		s.begin(1, now)
	}
	require.Equal(t, 1, s.warnings())
	s.begin(1, now.Add(time.Second))
	require.Equal(t, 2, s.warnings())
}
