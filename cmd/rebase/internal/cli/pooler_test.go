package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The pooler has two server connections, so the third run of a command gets a connection that an earlier run has used.
func TestCommandsWorkRepeatedlyBehindAPooler(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	address := pgtest.Pooler(t, d.pool).URL
	for range 3 {
		for _, args := range [][]string{{"migrate"}, {"check"}, {"enqueue", "mail", "null"}, {"stats"}, {"list"}, {"pause", "mail"}, {"resume", "mail"}} {
			d.ok(append(args, "--database-url", address)...)
		}
	}
	require.Equal(t, 3, d.count("task = 'mail'"))
}
