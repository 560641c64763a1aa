package systems

// The ceiling: rebase's own claim and complete statements in a simple loop, each on its own connection, without handlers,
// lease renewals and the library. The difference between the ceiling and a drain by the library is the cost of everything
// that the library does.
//
// statements.go contains the statements, and loops.go contains the loops.

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// Ceiling sends the statements of rebase without the library.
var Ceiling = &System{
	Name:  "ceiling",
	About: "rebase's claim and complete statements alone, one connection each, -ceiling-batch jobs a claim",
	Open: func(ctx context.Context, url string, conns int) (Client, error) {
		c, err := openRebase(ctx, url, conns)
		return &ceilingClient{rebaseClient: c}, err
	},
}

// NoFloors is the ceiling without its floor. It shows how a held snapshot affects claims that begin at the head of
// the index.
var NoFloors = &System{
	Name:  "nofloors",
	About: "the ceiling, but each claim starts at the head of the index",
	Open: func(ctx context.Context, url string, conns int) (Client, error) {
		c, err := openRebase(ctx, url, conns)
		return &ceilingClient{rebaseClient: c, head: true}, err
	},
}

type ceilingClient struct {
	*rebaseClient
	head bool // always claim from the head of the index
}

// Work runs both loops until stop is called. w.slots is the number of jobs in a claim.
func (c *ceilingClient) Work(ctx context.Context, w Worker, h Handler) (func() error, error) {
	var server time.Time
	if err := c.pool.QueryRow(ctx, "select pg_postmaster_start_time()").Scan(&server); err != nil {
		return nil, err
	}
	l := loops{
		head:  c.head,
		claim: claimSQL, runAt: 5,
		claimArgs: func(token int64, n int, from floor) []any {
			one, all := []int32{1}, []int32{int32(n)} // the parameters of claimsql.Claim, for one task with one lane
			return []any{token, "ceiling", "300 s", false, []string{""}, []time.Time{from.at}, []int64{from.id}, n, []string{task}, one, one, all, all}
		},
		result: func(b *pgx.Batch, t taken) *pgx.QueuedQuery {
			q := b.Queue(succeedSQL, slices.Min(t.ids), t.token, "0 s", slices.Max(t.ids))
			b.Queue(overSQL, []int64{t.token}, server)
			return q
		},
	}
	return l.work(ctx, c.pool.Config().ConnConfig, w.Slots, h)
}
