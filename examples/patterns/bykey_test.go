package patterns_test

// The digest of bykey.go after an outage of the mail server. Its key is an address, and its work is in its signals.

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestARedriveMailsTheCommentsOfADigestAlthoughALaterOneHasSucceeded(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct{ comments, failing int }{
		"a full digest":                     {comments: 50, failing: 50},
		"a comment that moves to a new job": {comments: 51, failing: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			var mailed, sent []string
			failing := c.failing
			digests := patterns.Digests{Queue: r.Q, Mail: func(_ context.Context, _ string, comments []string) error {
				if len(comments) == failing {
					return rebase.Permanent(harness.ErrBoom)
				}
				mailed = append(mailed, comments...)
				return nil
			}}
			w := r.Worker(&rebase.WorkerOptions{Concurrency: 1})
			patterns.Digest.Handle(w, digests.Handle, nil)
			drain := func() {
				r.Until(func() bool {
					_, err := w.RunOnce(t.Context())
					require.NoError(t, err)
					r.PassAll()
					r.Exec(`update rebase.steps set deadline = now() where kind = 'wait' and value is null`)
					_, err = r.Q.RunNow(t.Context(), rebase.Filter{Task: string(patterns.Digest)})
					require.NoError(t, err)
					return r.Count(`finished_at is null`) == 0
				}, "all digests have ended")
			}
			burst := func(n int) {
				tx := r.Begin(pgx.TxOptions{})
				for range n {
					comment := fmt.Sprint("comment ", len(sent))
					sent = append(sent, comment)
					require.NoError(t, digests.Add(t.Context(), tx, "ada", comment))
				}
				require.NoError(t, tx.Commit(t.Context()))
				drain()
			}
			burst(c.comments)
			failing = -1
			burst(50)
			require.Equal(t, 1, r.Count(`dead`))

			n, err := r.Q.Redrive(t.Context(), rebase.Filter{}, 0)
			require.NoError(t, err)
			require.Equal(t, 1, n)
			drain()
			require.ElementsMatch(t, sent, mailed)
		})
	}
}
