package main

import (
	"bytes"
	"os"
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

func TestAllDocumentsExceptTheEmptyOneAreIndexed(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), pgtest.URL(t, pgtest.New(t)), &out, pgtest.Logger(t)))
	require.Equal(t, "a batch of 100\na batch of 100\na batch of 50\n249 of 250 documents are indexed\n", out.String())
	guide, err := os.ReadFile(harness.Document("docs/guides/batches.md"))
	require.NoError(t, err)
	require.Contains(t, string(guide), out.String())
}

// indexer returns a worker, for which a job with each of the texts is due.
func indexer(t *testing.T, texts ...string) (*harness.Rig, *rebase.Worker) {
	r := harness.NewRig(t)
	r.Exec(schema)
	for _, text := range texts {
		_, err := Index.Enqueue(t.Context(), r.Q, Doc{text}, nil)
		require.NoError(t, err)
	}
	worker := rebase.NewWorker(r.Q, nil)
	Index.HandleBatch(worker, IndexDocs(r.Pool), nil)
	return r, worker
}

func TestAnEmptyDocumentFailsAlone(t *testing.T) {
	t.Parallel()
	r, worker := indexer(t, "good", "")
	results := rebasetest.WorkBatch(t, r.Pool, worker, Index)
	require.Equal(t, rebase.EventSucceeded, results[0].Outcome)
	require.Equal(t, rebase.EventDead, results[1].Outcome)
}

func TestADocumentThatFailsTheWholeInsertIsTheOnlyDeadLetter(t *testing.T) {
	t.Parallel()
	r, worker := indexer(t, "a", strings.Repeat("long", 1000), "b")
	for range 3 {
		rebasetest.WorkBatch(t, r.Pool, worker, Index)
		rebasetest.Advance(t, r.Pool, time.Minute)
	}
	require.Equal(t, []string{"a", "b"}, harness.List[string](r, `select text from rebase_batch.search order by text`))
	require.Equal(t, 1, r.Count(`dead`))
}
