package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestAllDocumentsExceptTheEmptyAndTheDeletedOneAreIndexed(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), pgtest.URL(t, pgtest.New(t)), &out, pgtest.Logger(t)))
	require.Equal(t, "a batch of 100\na batch of 100\na batch of 50\nthe index has 248 documents\n", out.String())
	guide, err := os.ReadFile(harness.Document("docs/guides/batches.md"))
	require.NoError(t, err)
	require.Contains(t, string(guide), out.String())
}

func TestTheGuideShowsTheFunctionOfTheExample(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile(harness.Document("docs/guides/batches.md"))
	require.NoError(t, err)
	source, err := os.ReadFile("index.go")
	require.NoError(t, err)
	_, body, found := strings.Cut(string(guide), "rebase.Batch[Change]) error {")
	require.True(t, found)
	body, _, _ = strings.Cut(body, "}, &rebase.BatchOptions")
	require.Contains(t, string(source), strings.ReplaceAll(body, "\n", "\n\t"))
}

// indexer returns a worker, for which a job with each of the texts is due.
func indexer(t *testing.T, bulk Bulk, texts ...string) (*harness.Rig, *rebase.Worker) {
	r := harness.NewRig(t)
	for i, text := range texts {
		_, err := r.Q.EnqueueMany(t.Context(), []rebase.Item{item(Change{ID: strconv.Itoa(i), Text: text})})
		require.NoError(t, err)
	}
	worker := rebase.NewWorker(r.Q, nil)
	Index.HandleBatch(worker, Indexer(bulk), nil)
	return r, worker
}

func TestEachAnswerReachesItsJob(t *testing.T) {
	t.Parallel()
	r, worker := indexer(t, func(context.Context, []Change) ([]int, error) { return []int{400, 201, 500}, nil }, "", "good", "later")
	results := rebasetest.WorkBatch(t, r.Pool, worker, Index)
	require.Equal(t, rebase.EventDead, results[0].Outcome)
	require.Equal(t, rebase.EventSucceeded, results[1].Outcome)
	require.Equal(t, rebase.EventFailed, results[2].Outcome)
}

func TestAMissingAnswerIsNoSuccess(t *testing.T) {
	t.Parallel()
	r, worker := indexer(t, func(context.Context, []Change) ([]int, error) { return []int{200}, nil }, "a", "b")
	rebasetest.WorkBatch(t, r.Pool, worker, Index)
	require.Equal(t, 2, r.Count(`status = 'pending' and attempts = 1`))
}

func TestAnOutageUsesNoAttemptAndKeepsTheBatchFull(t *testing.T) {
	t.Parallel()
	var sizes []int
	r, worker := indexer(t, func(ctx context.Context, changes []Change) ([]int, error) {
		sizes = append(sizes, len(changes))
		if len(sizes) < 5 {
			return nil, ErrUnavailable
		}
		return newSearch().Bulk(ctx, changes)
	}, "a", "b", "c")
	for range 5 {
		rebasetest.WorkBatch(t, r.Pool, worker, Index)
		rebasetest.Advance(t, r.Pool, time.Minute)
	}
	require.Equal(t, []int{3, 3, 3, 3, 3}, sizes)
	require.Equal(t, 3, r.Count(`status = 'succeeded' and attempts = 1`))
}

func TestADocumentThatFailsTheWholeRequestIsTheOnlyDeadLetter(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	search := newSearch()
	r, worker := indexer(t, func(ctx context.Context, changes []Change) ([]int, error) {
		if slices.ContainsFunc(changes, func(c Change) bool { return c.Text == "huge" }) {
			return nil, errors.New("status 413")
		}
		return search.Bulk(ctx, changes)
	}, "a", "huge", "b")
	for range 3 {
		rebasetest.WorkBatch(t, r.Pool, worker, Index)
		rebasetest.Advance(t, r.Pool, time.Minute)
	}
	require.Equal(t, map[string]string{"0": "a", "2": "b"}, search.texts)
	require.Equal(t, 1, r.Count(`dead`))
}
