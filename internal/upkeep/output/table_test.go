package output_test

// Guarantee 21: the rules of rebase.append_output.

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/upkeep/output"
)

// A row is a piece for rebase.append_output.
type row struct {
	job, run, nth, skipped int64
	again                  bool
	age                    time.Duration
	text                   string
}

// appendRows appends the rows with one call, as pieces of the task "t".
func appendRows(r *harness.Rig, rows ...row) {
	r.T.Helper()
	var jobs, runs, nths, ages, skipped []int64
	var tasks, steps, texts []string
	var again []bool
	for _, p := range rows {
		jobs = append(jobs, p.job)
		tasks = append(tasks, "t")
		runs = append(runs, p.run)
		nths = append(nths, p.nth)
		again = append(again, p.again)
		ages = append(ages, p.age.Microseconds())
		skipped = append(skipped, p.skipped)
		steps = append(steps, "")
		texts = append(texts, p.text)
	}
	r.Exec(`select rebase.append_output($1, $2, $3, $4, $5, $6, $7, $8, $9)`, jobs, tasks, runs, nths, again, ages, skipped, steps, texts)
}

func TestTheTableKeepsExactlyMaxKeptBytesOfEachJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("t", 2, nil)
	rest := strings.Repeat("x", output.MaxKept-1)
	var rows []row
	for _, id := range ids {
		rows = append(rows, row{job: id, nth: 1, text: "a"}, row{job: id, nth: 2, text: "b"}, row{job: id, nth: 3, text: rest})
	}
	appendRows(r, rows...)
	for _, id := range ids {
		require.Equal(t, output.MaxKept, len(textOf(stored(r, id))), "MaxKept must be the size in schema/output.sql")
	}
}

func TestEachGapIsReportedOnce(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	appendRows(r, row{job: id, nth: 1, skipped: 5, text: "a"}, row{job: id, nth: 2, text: "b"}, row{job: id, nth: 3, skipped: 7, text: "c"})
	var dropped []int64
	for _, piece := range stored(r, id) {
		dropped = append(dropped, piece.Dropped)
	}
	require.Equal(t, []int64{5, 0, 7}, dropped)
}

func TestARepeatedPieceIsComparedOnlyWithItsOwnRun(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	r.Exec(`update rebase.jobs set runs = 2`)
	appendRows(r, row{job: id, run: 1, nth: 1, text: "a"}, row{job: id, run: 1, nth: 2, text: "b"})
	appendRows(r, row{job: id, run: 2, nth: 1, again: true, text: "c"}, row{job: id, run: 1, nth: 2, again: true, text: "b"})
	require.Equal(t, "abc", textOf(stored(r, id)))
}

func TestAJobOfAnotherTaskWithTheSameIDGetsNoText(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("other", nil)
	appendRows(r, row{job: id, nth: 1, text: "a"})
	require.Empty(t, stored(r, id))
}

func TestAPieceThatHasWaitedKeepsTheTimeOfItsWrite(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	appendRows(r, row{job: id, nth: 1, age: 24 * time.Hour, text: "a"})
	require.WithinDuration(t, time.Now().Add(-24*time.Hour), stored(r, id)[0].At, time.Hour)
}
