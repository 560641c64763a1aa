package safeguards

// A statement meets an open transaction. The transaction commits only when the statement waits for it or has ended, so
// the order of the two does not depend on the speed of the machine.

import (
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// openChange runs statements in a transaction, which stays open.
func openChange(r *harness.Rig, sql string) pgx.Tx {
	tx := r.Begin(pgx.TxOptions{})
	_, err := tx.Exec(r.T.Context(), sql)
	require.NoError(r.T, err)
	return tx
}

// untilBlockedOr waits until a session waits for tx, which it reports, or until ready returns true. Other waits do not
// count: a commit that notifies can wait for the commits of all other tests on the server.
func untilBlockedOr(r *harness.Rig, tx pgx.Tx, ready func() bool) (blocked bool) {
	const sql = `select exists (select from pg_locks l where not l.granted and $1 = any(pg_blocking_pids(l.pid)))`
	holder := int(tx.Conn().PgConn().PID())
	r.Until(func() bool {
		blocked = harness.Ask[bool](r, sql, holder)
		return blocked || ready()
	}, "the statement waits or has ended")
	return blocked
}

// commitWhenMet calls send, and commits tx as soon as send waits for it or has returned.
func commitWhenMet(r *harness.Rig, tx pgx.Tx, send func() error) (waited bool, err error) {
	done := make(chan error, 1)
	go func() {
		err := send()
		for pg.IsLockTimeout(err) { // on a busy machine, the commit can come later than a round waits
			err = send()
		}
		done <- err
	}()
	waited = untilBlockedOr(r, tx, func() bool { return len(done) > 0 })
	require.NoError(r.T, tx.Commit(r.T.Context()))
	return waited, harness.Await(r.T, done)
}

// commitDuring is commitWhenMet for an action that may wait.
func commitDuring(r *harness.Rig, tx pgx.Tx, action func() error) error {
	_, err := commitWhenMet(r, tx, action)
	return err
}
