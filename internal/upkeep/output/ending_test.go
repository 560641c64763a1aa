package output

// The wait of a result for its text, and the writer's state after an error, without a database.

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// withPieces returns a buffer with a piece for each step.
func withPieces(w *Writer, steps ...string) *Buffer {
	b := newBuffer(w)
	for _, step := range steps {
		b.Write(step, []byte("text"))
	}
	return b
}

func TestOnlyFailuresInARowEndTheWaitOfAResult(t *testing.T) {
	t.Parallel()
	b, a := withPieces(newWriter(), "a", "b"), new(dispatch.Attempt)
	require.Positive(t, b.HoldResult(a))
	b.take(maxStatement)
	failAlmostTooOften := func() {
		for range maxFailures - 1 {
			b.confirm(0)
			require.Nil(t, b.settle(false).released)
		}
	}
	failAlmostTooOften()
	b.confirm(1)
	failAlmostTooOften()
	b.confirm(0)
	require.Same(t, a, b.settle(false).released)
	require.Equal(t, settlement{listed: true}, b.settle(false), "the result is released once, and the text stays")
}

func TestAResultDoesNotWaitForTextThatIsWrittenAfterIt(t *testing.T) {
	t.Parallel()
	b, a := withPieces(newWriter(), "a"), new(dispatch.Attempt)
	b.HoldResult(a)
	taken := b.take(maxStatement)
	b.Write("a", []byte("late"))
	b.confirm(len(taken))
	require.Same(t, a, b.settle(false).released)
}

func TestEachBufferKeepsOnlyItsOwnPiecesThatAStatementHasPutOff(t *testing.T) {
	t.Parallel()
	w := newWriter()
	buffers := []*Buffer{withPieces(w, "a", "b"), withPieces(w, "a"), withPieces(w, "a", "b", "c")}
	s := newStatement(buffers, maxStatement, time.Now())
	s.later = []int32{2, 5, 6}
	s.confirm()
	var again []string
	for _, b := range buffers {
		var steps strings.Builder
		for _, p := range b.take(maxStatement) {
			steps.WriteString(p.step)
		}
		again = append(again, steps.String())
	}
	require.Equal(t, []string{"b", "", "bc"}, again)
}

func TestEachStepFinishesItsOwnCharacter(t *testing.T) {
	t.Parallel()
	b := newBuffer(newWriter())
	b.Write("a", []byte("\xe2\x82"))
	b.Write("b", []byte("\xc3"))
	b.Write("a", []byte("\xac"))
	b.Write("b", []byte("\xb6"))
	var got []string
	for _, p := range b.take(maxStatement) {
		got = append(got, p.step+string(p.text))
	}
	require.Equal(t, []string{"a€", "bö"}, got)
}

func TestAfterARejectionNothingWaitsForTextUntilAStatementSucceeds(t *testing.T) {
	t.Parallel()
	w := newWriter()
	for _, c := range []struct {
		err   error
		waits bool
	}{
		{errors.New("the connection is broken"), true},
		{&pgconn.PgError{Severity: "ERROR", Code: "23514"}, false},
		{errors.New("the connection is broken"), false},
		{nil, true},
	} {
		w.plan(time.Now(), 0, c.err)
		require.Equal(t, c.waits, withPieces(w, "a").HoldResult(new(dispatch.Attempt)) > 0, "a result, after %v", c.err)
		require.Equal(t, c.waits, w.Pending(), "a shutdown, after %v", c.err)
	}
}

func TestTheWriterWarnsOfLeftTextAndRepeatsAWarningOnlyAfterAPause(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	w := newWriter()
	w.Log = slog.New(slog.NewTextHandler(&log, nil))
	w.WarnOfRest()
	require.Empty(t, log.String())
	withPieces(w, "a")
	w.WarnOfRest()
	require.Contains(t, log.String(), "stopped before it could store all text")
	w.warn(errors.New("soon"), time.Now())
	w.warn(errors.New("later"), time.Now().Add(2*longestNews))
	require.NotContains(t, log.String(), "soon")
	require.Contains(t, log.String(), "later")
}
