package cluster_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAClusterRefusesAnotherSchemaBeforeItConnects(t *testing.T) {
	t.Parallel()
	pool := pgtest.Empty(t)
	opts := &rebase.Options{Schema: "billing"}
	nodes := []*cluster.Node{{Name: "eu", Pool: pool}, {Name: "us", Pool: pool, Queue: rebase.New(pool, opts)}}
	before := pool.Stat().AcquireCount()
	for _, c := range []*cluster.Cluster{
		cluster.New(nodes, func(context.Context, any) (string, error) { return "eu", nil }),
		cluster.Citus(pool, "orders", opts),
	} {
		ctx := t.Context()
		errOf := func(_ any, err error) error { return err }
		for _, err := range []error{c.Migrate(ctx), errOf(c.Nodes(ctx)), errOf(c.Node(ctx, 1)), errOf(c.Named(ctx, "eu")), errOf(c.Status(ctx)), c.Run(ctx, nil)} {
			var refusal *rebase.SchemaError
			require.ErrorAs(t, err, &refusal)
			require.Contains(t, refusal.Reason, `Options.Schema "billing": a cluster works only`)
		}
		c.Close()
	}
	require.Equal(t, before, pool.Stat().AcquireCount())
}
