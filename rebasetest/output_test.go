package rebasetest_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/rebasetest"
)

func TestATestReadsWhatItsHandlerHasWritten(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.mail("ada", nil)
	w := b.worker(func(ctx context.Context, job *rebase.Job, m mail) error {
		fmt.Fprintln(job.Output(ctx), "run", job.Runs, "for", m.To)
		if job.Runs == 1 {
			return rebase.Snooze(0)
		}
		return pgx.BeginFunc(ctx, b.tx, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
	}, nil)
	require.Empty(t, rebasetest.Output(t, b.tx, id))
	rebasetest.Finish(t, b.tx, w, sendMail, id)
	require.Equal(t, "run 1 for ada\nrun 2 for ada\n", rebasetest.Output(t, b.tx, id))
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.Output(t, b.tx, id+1) }), "sees no job")
}

func TestATestReadsAnOutputThatNeedsSeveralStatements(t *testing.T) {
	t.Parallel()
	const pieces, size = 3, 2 << 20
	b := newBench(t)
	id := b.mail("ada", nil)
	_, err := b.tx.Exec(t.Context(), `insert into rebase.output
		select $1, n, (n - 1) * $3::int, now(), 1, n, '', repeat('x', $3) from generate_series(1, $2::int) n`, id, pieces, size)
	require.NoError(t, err)
	require.Equal(t, pieces*size, len(rebasetest.Output(t, b.tx, id)))
}
