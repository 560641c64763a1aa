package schema

// How a migration waits. A request for a table's lock blocks all later statements on that table, even before it is
// granted. So a migration polls pg_locks, and makes a *try* only when the transactions of its previous poll have ended.
// A try ends long before deadlock_timeout, so in a deadlock the migration gives way. Failed tries take at most a fifth
// of the time.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
)

// migrateLock is the key of the advisory lock that each change of the schema holds: the ASCII bytes of "rebase".
const migrateLock int64 = 0x726562617365

const (
	shortTry   = 20 * time.Millisecond
	longestTry = 350 * time.Millisecond

	firstWarning  = time.Second
	laterWarnings = 10 * time.Second
)

// tryLimits are used in turn. Most are short, because waiting does not help against a transaction that takes the tables
// in another order. Their number is odd, so that each is used with both orders of try.
var tryLimits = []time.Duration{shortTry, shortTry, 5 * shortTry, shortTry, shortTry, shortTry, shortTry, shortTry, longestTry}

var (
	errInUse     = errors.New("the tables are in use")
	errTryFailed = errors.New("the tables could not be locked in time")
)

// A Waiter remembers what a change of the schema has waited for.
type Waiter struct {
	polled   bool
	previous []blocker // the holders at the last poll
	awaited  string    // the session that has last delayed the change; "" if there is none
	tries    int
}

// Change calls change in a transaction, while no other process changes the schema. If a lock is not available, it
// starts again until ctx ends. change must call Waiter.Lock before it alters an existing table.
func Change(ctx context.Context, pool pg.Pool, log *slog.Logger, change func(pg.Tx, *Waiter) error) error {
	var w Waiter
	warnAt := time.Now().Add(firstWarning)
	pause := shortTry
	for {
		err := pool.InTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite}, func(tx pg.Tx) error {
			if err := w.begin(ctx, tx); err != nil {
				return err
			}
			if err := checkOwn(ctx, tx); err != nil {
				return err
			}
			return change(tx, &w)
		})
		switch {
		case errors.Is(err, errTryFailed): // try has already paused
			pause = shortTry
		case errors.Is(err, errInUse):
			pause = min(2*pause, longestTry)
		case isLockFailure(err):
			pause = longestTry
		case err != nil && ctx.Err() != nil:
			return w.blame(err)
		default:
			return err
		}
		if w.awaited != "" && time.Now().After(warnAt) {
			log.Warn("rebase: a migration waits for another session", "waits_for", w.awaited)
			warnAt = time.Now().Add(laterWarnings)
		}
		select {
		case <-ctx.Done():
			return w.blame(context.Cause(ctx))
		case <-time.After(pause + rand.N(pause/2)):
		}
	}
}

func isLockFailure(err error) bool {
	return pg.IsLockTimeout(err) || pg.SQLState(err) == "40P01" // deadlock_detected
}

// await records the first of the blockers, if there is one.
func (w *Waiter) await(list []blocker) {
	if len(list) > 0 {
		w.awaited = list[0].String()
	}
}

func (w *Waiter) blame(err error) error {
	if w.awaited == "" {
		return err
	}
	return &BlockedError{w.awaited, err}
}

// changeSettingsSQL keeps Citus from copying the functions to its nodes, and from taking over the tables. Other servers
// ignore its settings. PostgreSQL has transaction_timeout since version 17.
const changeSettingsSQL = `
set local search_path = pg_catalog, pg_temp;
select ` + longTimeoutSQL + `, set_config('statement_timeout', '0', true),
  set_config('citus.enable_ddl_propagation', 'off', true), set_config('citus.use_citus_managed_tables', 'off', true),
  set_config('citus.enable_schema_based_sharding', 'off', true),
  (select set_config('transaction_timeout', '0', true) where current_setting('transaction_timeout', true) is not null)`

// begin prepares the transaction, and takes migrateLock.
func (w *Waiter) begin(ctx context.Context, tx pg.Tx) error {
	if _, err := tx.Exec(ctx, changeSettingsSQL); err != nil {
		return err
	}
	var locked bool
	if err := tx.QueryRow(ctx, `select pg_try_advisory_xact_lock($1)`, tx.Schema.Lock(migrateLock)).Scan(&locked); err != nil {
		return err
	}
	if !locked && w.awaited == "" { // otherwise the other process probably waits for the same session
		others, err := migrators(ctx, tx)
		if err != nil {
			return err
		}
		w.await(others)
	}
	// With the lock of a table, the session updates its cache of the catalog, which the previous holder may have
	// changed.
	_, err := tx.Exec(ctx, fmt.Sprintf(`select pg_advisory_xact_lock(%d); lock table pg_class in access share mode`, tx.Schema.Lock(migrateLock)))
	return err
}

// Lock takes the locks, and limits the transaction's later waits. The caller must return its error to Change.
func (w *Waiter) Lock(ctx context.Context, tx pg.Tx, locks ...Lock) error {
	if len(locks) > 0 {
		if err := w.poll(ctx, tx, locks); err != nil {
			return err
		}
		if err := w.try(ctx, tx, locks); err != nil {
			return err
		}
	}
	w.awaited = ""
	_, err := tx.Exec(ctx, shortTimeoutSQL)
	return err
}

// poll returns errInUse if a transaction may have used the tables since the previous poll. The age of a transaction
// would not do: it is hidden from other roles, and a long transaction may enqueue only at its end.
func (w *Waiter) poll(ctx context.Context, tx pg.Tx, locks []Lock) error {
	current, err := holders(ctx, tx, locks)
	if err != nil {
		return err
	}
	var old []blocker
	for _, b := range current {
		isNew := w.polled && !slices.ContainsFunc(w.previous, func(p blocker) bool { return p.Transaction == b.Transaction })
		lasts := !isNew || b.Waits
		if lasts && !b.Vacuums {
			old = append(old, b)
		}
	}
	w.polled = true
	w.previous = current
	if len(old) > 0 {
		w.await(old)
		return errInUse
	}
	w.await(current)
	return nil
}

// try requests the locks once. After a failure it pauses while it holds migrateLock, so that the tries of many
// processes do not add up.
func (w *Waiter) try(ctx context.Context, tx pg.Tx, locks []Lock) error {
	if _, err := tx.Exec(ctx, stopVacuumSQL(locks)); err != nil {
		return err
	}
	if w.tries%2 == 1 { // the application may use the tables in any order
		locks = slices.Clone(locks)
		rand.Shuffle(len(locks), func(i, j int) { locks[i], locks[j] = locks[j], locks[i] })
	}
	limit := tryLimits[w.tries%len(tryLimits)]
	w.tries++
	err := tx.Savepoint(ctx, func(savepoint pg.Tx) error {
		_, err := savepoint.Exec(ctx, lockSQL(locks, limit))
		return err
	})
	if !isLockFailure(err) {
		return err
	}
	if _, err := tx.Exec(ctx, `select pg_sleep($1)`, 4*limit.Seconds()); err != nil {
		return err
	}
	return errTryFailed
}
