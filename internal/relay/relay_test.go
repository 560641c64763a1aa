package relay_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/relay"
)

func TestABufferDeliversInOrderAndCountsWhatDoesNotFit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var got, dropped []int
		open := make(chan struct{})
		b := &relay.Buffer[int]{Size: 3, Dropped: func(n int) { dropped = append(dropped, n) }, Deliver: func(v int) {
			<-open
			got = append(got, v)
			if v == 2 {
				runtime.Goexit()
			}
		}}
		b.Add(1)
		synctest.Wait()
		b.Add(2, 3, 4, 5)
		b.Add(6)

		began := time.Now()
		b.Flush(time.Minute)
		require.Equal(t, time.Minute, time.Since(began))
		close(open)
		b.Flush(time.Minute)
		require.Equal(t, time.Minute, time.Since(began))
		require.Equal(t, []int{1, 2, 3, 4}, got)
		require.Equal(t, []int{2}, dropped)
	})
}

// A gatedHandler waits in each call until its gate is closed. It panics at the message "panic".
type gatedHandler struct {
	slog.Handler
	gate chan struct{}
}

func (h gatedHandler) Enabled(ctx context.Context, l slog.Level) bool {
	<-h.gate
	return h.Handler.Enabled(ctx, l)
}

func (h gatedHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "panic" || ctx.Err() != nil {
		panic("no line")
	}
	return h.Handler.Handle(ctx, r)
}

func TestALogWaitsForNoCallOfItsHandlerAndReportsDroppedLines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		h := gatedHandler{slog.NewTextHandler(&out, &slog.HandlerOptions{AddSource: true}), make(chan struct{})}
		log := relay.NewLog(slog.New(h), "worker", "w1")
		log.Info("blocks")
		synctest.Wait()
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		log.Debug("hidden")
		log.With("a", 1).InfoContext(ended, "first")
		for range 30_000 {
			log.InfoContext(ended, "burst")
		}
		close(h.gate)
		log.Flush(time.Hour)

		require.NotContains(t, out.String(), "hidden")
		require.Regexp(t, `relay_test.go:\d+ msg=first a=1\n`, out.String()[:1000])
		require.Equal(t, 29_998, strings.Count(out.String(), "msg=burst"))
		require.Contains(t, out.String()[:1000], `dropped because the logger is too slow" count=2 worker=w1`)
	})
}

// The buffer cannot ask a blocked logger which lines it will discard.
func TestLinesBelowTheLoggersLevelDisplaceNoWarningOrError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		h := gatedHandler{slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn}), make(chan struct{})}
		log := relay.NewLog(slog.New(h))
		log.Warn("blocks")
		synctest.Wait()
		for range 30_000 {
			log.Info("hidden")
		}
		log.Warn("lease")
		log.Info("hidden")
		for range 10_000 {
			log.Error("dead")
		}
		close(h.gate)
		log.Flush(time.Hour)

		require.Equal(t, 1, strings.Count(out.String(), "msg=lease"))
		require.Equal(t, 9_999, strings.Count(out.String(), "msg=dead"))
		require.Contains(t, out.String()[:1000], "count=2")
	})
}

// A test can rely on a logger that panics at an unexpected line.
func TestThePanicOfALoggerEndsTheProcessUnlessTheRunHasEnded(t *testing.T) {
	t.Parallel()
	h := gatedHandler{slog.NewTextHandler(io.Discard, nil), make(chan struct{})}
	log := relay.NewLog(slog.New(h))
	log.Info("panic")
	if os.Getenv("RELAY_TEST_CHILD") == "" {
		log.Flush(time.Millisecond) // the run ends while the line waits
	}
	close(h.gate)
	log.Flush(time.Hour)
	if os.Getenv("RELAY_TEST_CHILD") != "" {
		<-time.After(time.Minute) // Flush can return while the panic is still on its way
		return
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "RELAY_TEST_CHILD=1")
	out, err := child.CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(out), "panic: no line")
}

func TestAPatientFlushWaitsForSlowCodeButNotForBlockedCode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		b := &relay.Buffer[time.Duration]{Size: 100, Deliver: func(d time.Duration) { <-time.After(d) }}
		b.Add(slices.Repeat([]time.Duration{700 * time.Millisecond}, 10)...)
		b.FlushWhileMoving(time.Second, nil)
		require.Equal(t, 7*time.Second, time.Since(began))

		b.Add(time.Hour)
		b.FlushWhileMoving(time.Second, nil)
		require.Equal(t, 8*time.Second, time.Since(began))
		b.Flush(time.Hour)
	})
}
