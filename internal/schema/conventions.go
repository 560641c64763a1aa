package schema

import (
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Values with a special meaning in stored data. Released binaries rely on them, so they cannot change.

// FirstTime and LastTime are the bounds from which readers walk an index of times.
var (
	FirstTime = time.Date(1, 1, 1, 0, 0, 0, 0, time.UTC)
	LastTime  = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)
)

// Parked is the run_at of a job that waits for other jobs, as an SQL literal. It equals LastTime. A caller can set the
// same time, so only the job's details prove that it is parked.
const Parked = `'9999-12-31 00:00Z'`

// BlockedSuffix ends a last_error that reports a call which a wait has blocked. That is not a failure, so a success
// removes the text.
const BlockedSuffix = "; a job has one wait at a time"

// DefaultMaxAttempts is the max_attempts of a job whose enqueue set none. The options of a worker override it.
// A higher MaxAttempts of a task therefore applies to a dead letter only if that job still has this number.
const DefaultMaxAttempts = 3

// ChosenAttempts is the slot_zone of a job whose enqueue set MaxAttempts to DefaultMaxAttempts, so that no worker
// overrides it. The column means nothing without a slot, and every version of the schema has it. ChosenAttemptsSQL is
// the SQL literal.
const (
	ChosenAttempts    = ""
	ChosenAttemptsSQL = `'` + ChosenAttempts + `'`
)

// ChosenAttemptsKey does the same for a schedule, whose jobs need their slot_zone. It is a key of the schedule's meta,
// which every release copies into the jobs. Its value is the task, because the subscribers of a job inherit its meta.
// Readers hide it.
const ChosenAttemptsKey = "rebase:three_attempts"

// DecodeMeta decodes the column meta without ChosenAttemptsKey.
func DecodeMeta(column []byte, meta *map[string]string) error {
	err := json.Unmarshal(column, meta)
	_, chosen := (*meta)[ChosenAttemptsKey]
	delete(*meta, ChosenAttemptsKey)
	if chosen && len(*meta) == 0 {
		*meta = nil
	}
	return err
}

// RejectedKey is the member of rebase.workers.limits that lists the jobs whose claims the database rejects. The other
// members are tasks, and no task has this name. RejectedKeySQL is the SQL literal.
const (
	RejectedKey    = ""
	RejectedKeySQL = `'` + RejectedKey + `'`
)

// The first keys of the advisory locks, as SQL literals. Each comment names the second key.
const (
	WakeLock    = "7236" // 0 to 15: the bucket of a task, shared by its sleeping workers; 16: rebase.fold_counters
	LimitLock   = "7237" // the hash of a task, for a claim that counts running jobs or takes tokens
	ReplaceLock = "7238" // 0, for the worker that applies replacements
	CrewLock    = "7240" // the hash of a list of tasks, shared by the workers that take shifts for them
	PassLock    = "7239" // 0, for rebase.pass; 1, for rebase.repair
)

// IsKeyTaken reports whether err is a unique_violation of jobs_key, and not of an index of the application. During
// REINDEX CONCURRENTLY, the index has a twin whose name continues with _ccnew or _ccold.
func IsKeyTaken(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pgErr.Code != "23505" {
		return false
	}
	return pgErr.ConstraintName == "jobs_key" || strings.HasPrefix(pgErr.ConstraintName, "jobs_key_cc")
}
