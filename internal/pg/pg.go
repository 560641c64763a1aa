// Package pg runs the statements of a worker and of an operator.
//
// Statements run in rounds. A round is one pipelined transaction, which first makes itself independent of the user's
// settings, and then runs its statements. No result of a round counts before the reply to its COMMIT.
//
//   - A round is begin, one select of set_config calls, the statements, and commit. It overrides the user's isolation
//     level, encoding, JIT, search_path and planner settings. The planner is restricted so that only one good plan
//     remains, because a generic plan may be cached while the table is empty. A worker's direct connection keeps the
//     settings in its session (settings.go), and each round only checks the server's process id.
//   - New statements go in two batches. pgx describes the new statements of a batch before its begin, under the user's
//     search_path. So the first batch begins the transaction, and the second one describes all statements inside it.
//   - Readers do not begin with "read only". Some poolers would send such a transaction to a replica, which can lack
//     the newest jobs.
//   - A rejection is an ERROR after the round has begun, whatever its SQLSTATE, because a trigger that queries another
//     server can raise the code of an outage. All other errors end the connection.
//
// These forms keep the plans of statements stable:
//
//   - A statement that changes many rows selects them with `ctid = any(array(select … for no key update skip locked))`.
//     This form is planned with an index and a Tid Scan in every state of the table. A plain join reads a whole index of
//     a new table. `id in (select … limit n)` can run the subquery more than once, and can change a row that has become
//     live since.
//   - A lookup by id has no condition that fits a partial index. With old statistics, such an index seems empty, and the
//     planner would read all of it for each job. Other conditions are outside a subquery with `limit 1`.
//   - A statement that waits for a lock, such as that of Retry or Cancel, selects by id. The ctid of a new row version is
//     unknown to the statement's snapshot.
package pg

import (
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
)

// A Statement is a part of a round. If Rows is not nil, it reads the result.
type Statement struct {
	SQL  string
	Args []any
	Rows func(pgx.Rows) error
}

// Scan returns a function for Statement.Rows that reads the only row into dest. If there is no row, dest does not
// change.
func Scan(dest ...any) func(pgx.Rows) error { return Each(func() {}, dest...) }

// Column returns a function for Statement.Rows that reads the only column of all rows.
func Column[T any](into *[]T) func(pgx.Rows) error {
	return func(rows pgx.Rows) (err error) {
		*into, err = pgx.CollectRows(rows, pgx.RowTo[T])
		return err
	}
}

// Structs returns a function for Statement.Rows that reads each row into the exported fields of a T, in their order.
func Structs[T any](into *[]T) func(pgx.Rows) error {
	return func(rows pgx.Rows) (err error) {
		*into, err = pgx.CollectRows(rows, pgx.RowToStructByPos[T])
		return err
	}
}

// Each returns a function for Statement.Rows that reads each row into dest and then calls f.
func Each(f func(), dest ...any) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, dest, func() error {
			f()
			return nil
		})
		return err
	}
}

// Replan is a condition that makes the server plan a prepared statement for each execution. It is for lookups in a
// caller's transaction, whose settings are not ours to change. A plan that the server has kept since a table was small
// reads the whole table until the next analyze. A new plan uses the table's present size.
//
// The condition is true, because $1 must not be null; an earlier part of the statement must determine its type. A plan
// for the actual arguments drops the subquery. A generic plan contains it, and so its estimate of about 60,000 is never
// the cheaper one. With plan_cache_mode = force_generic_plan, the subquery still does not run, and the estimate is
// below the default jit_above_cost.
//
// An SQL function would be cheaper, but an enqueue must also work while that function's migration is late.
const Replan = `($1 is not null or (select pg_catalog.count(*) from pg_catalog.generate_series(1, 5000000)) is null)`

// Channel is the channel of all notifications. They are "t:task" (a job became pending), "y:task" (the worker on shift
// has no room), "m:crew:members" (a crew changed), "l:task" (a pause or a limit changed), "c:id" (a running job was
// cancelled or restarted), "o:task" (an overdue job was moved), "s:" (a schedule changed) and "p:nonce" (a ping).
const Channel = "rebase_jobs"

// NotifyNever is the value of rebase.Never in SQL. With this NotifyMode, a statement sends no notification.
const NotifyNever = "2"

// MaxDelay is the longest time span in the table. It keeps run_at inside the years that PostgreSQL and Go both know.
const MaxDelay = 10 * 365 * 24 * time.Hour

// Interval returns a duration as text that PostgreSQL reads in every query mode of the pool.
func Interval(d time.Duration) string {
	return strconv.FormatInt(d.Microseconds(), 10) + " microseconds"
}

// Microseconds returns a time span from the database, or a negative one for null. It limits the span to MaxDelay,
// because a job can be due in thousands of years, which a Duration cannot hold.
func Microseconds(us *int64) time.Duration {
	if us == nil {
		return -1
	}
	return time.Duration(min(max(*us, 0), int64(MaxDelay/time.Microsecond))) * time.Microsecond
}

// Time returns a parameter of type timestamptz. A zero time is null.
func Time(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.UTC())
}

// Text returns a parameter of type text. Nil is null.
func Text(raw []byte) *string {
	if raw == nil {
		return nil
	}
	return new(string(raw))
}
