package repository_test

// This test runs the recipe of examples/patterns/README.md for events that a provider repeats.

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const (
	Digest    rebase.Task[string]   = "digest"
	Commented rebase.Signal[string] = "commented"
)

func commented(ctx context.Context, queue *rebase.Queue, tx pgx.Tx, eventID, user, comment string) error {
	tag, err := tx.Exec(ctx, `insert into seen_events (id) values ($1) on conflict do nothing`, eventID)
	if err != nil || tag.RowsAffected() == 0 {
		return err // nil for a repeated event
	}
	item := Digest.Item(user, &rebase.EnqueueOptions{IdempotencyKey: user})
	_, err = Commented.SendOrStartTx(ctx, queue, tx, item, comment)
	return err
}

func TestTheDocumentedTableOfEventsStartsOneJobForARepeatedEvent(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	blocks, _ := split("examples/patterns/README.md", documents(t)["examples/patterns/README.md"])
	i := slices.IndexFunc(blocks, func(b block) bool { return strings.Contains(b.text, "create table seen_events") })
	require.NotEqual(t, -1, i)
	table, recipe := blocks[i], blocks[i+1]
	source, err := os.ReadFile("internal/test/docs/repository/docs_signals_test.go")
	require.NoError(t, err)
	require.Contains(t, string(source), recipe.text)

	r := harness.NewRig(t)
	r.Exec(table.text)
	var received []string
	for _, event := range []string{"first", "first", "second"} {
		require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
			return commented(t.Context(), r.Q, tx, event, "ann", event)
		}))
		r.Once("digest", nil, func(ctx context.Context, job *rebase.Job) error {
			comment, _, err := Commented.Await(ctx, job, 0)
			received = append(received, comment)
			return err
		})
	}
	require.Equal(t, []string{"first", "second"}, received)
}
