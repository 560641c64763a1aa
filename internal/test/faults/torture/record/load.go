//go:build unix

// The audit as the rules read it, with all else that the server knows about the jobs of a run.

package record

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
)

// An Audit contains the data of one server at the end of a run.
type Audit struct {
	States    []*State // in the order of the changes
	Effects   []Effect
	Archived  map[[2]int64]int // how often, by job and transaction
	Fired     map[string]int   // schedule and slot, as in the jobs' keys
	Schedules []ScheduleEnd
	Claims    int // left in the ledger
}

// A State is a line of the audit: a job's row after one change. Times are µs, 0 for none.
type State struct {
	Seq, At, XID      int64
	Op                string // "I", "U" or "D"
	ID                int64
	Status            string
	Fence             int64
	Attempts, Runs    int
	Crashes, Setbacks int
	Begun             bool // started_at is set
	Worker            string
	LockedUntil       int64
	RunAt, FinishedAt int64
	Error             string
	Task, Lane, Key   string
	MaxAttempts       int
	N                 int64 // 0 for none
	Does              string
	Slot              int64
}

// Finished reports whether the job has ended.
func (s *State) Finished() bool {
	return s.Status == "succeeded" || s.Status == "failed" || s.Status == "cancelled"
}

func (s *State) String() string {
	switch s.Op {
	case "I":
		return fmt.Sprintf("made, n %d, task %s, lane %q, key %q, does %q, max attempts %d", s.N, s.Task, s.Lane, s.Key, s.Does, s.MaxAttempts)
	case "D":
		return "deleted"
	}
	text := fmt.Sprintf("%s, fence %d, attempts %d, run %d, crashes %d, setbacks %d, begun %t, worker %s", s.Status, s.Fence, s.Attempts, s.Runs, s.Crashes, s.Setbacks, s.Begun, s.Worker)
	if s.LockedUntil != 0 {
		text += ", until " + time.UnixMicro(s.LockedUntil).UTC().Format("15:04:05.000")
	}
	if s.Error != "" && s.Status != "running" {
		text += ", error: " + s.Error
	}
	return text
}

// An Effect is a row that a handler commits together with its job's end.
type Effect struct {
	Job, Fence int64
	Child      bool // it also made a job, with the number ChildOf
	XID        int64
}

// A ScheduleEnd is a schedule at the end of a run. Times are µs.
type ScheduleEnd struct {
	ID            string
	Created, Next int64
	Missed        int64
	Now           int64
}

// A database is a pool or a connection.
type database interface {
	BeginTx(context.Context, pgx.TxOptions) (pgx.Tx, error)
}

// ReadAudit reads everything from one snapshot.
func ReadAudit(ctx context.Context, from database) (*Audit, error) {
	a := &Audit{Archived: map[[2]int64]int{}, Fired: map[string]int{}}
	err := pgx.BeginTxFunc(ctx, from, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, func(tx pgx.Tx) (err error) {
		if a.States, err = loadStates(ctx, tx); err != nil {
			return err
		}
		return a.loadRest(ctx, tx)
	})
	return a, err
}

const loadStatesSQL = `
select seq, (extract(epoch from at) * 1000000)::bigint, xid, op, id, coalesce(status, ''), coalesce(fence, 0), coalesce(attempts, 0), coalesce(runs, 0),
  coalesce(crashes, 0), coalesce(setbacks, 0), coalesce(begun, false), coalesce(worker, ''),
  coalesce((extract(epoch from locked_until) * 1000000)::bigint, 0), coalesce((extract(epoch from run_at) * 1000000)::bigint, 0),
  coalesce((extract(epoch from finished_at) * 1000000)::bigint, 0), coalesce(error, ''), coalesce(task, ''), coalesce(lane, ''), coalesce(key, ''),
  coalesce(max_attempts, 0), coalesce(n, 0), coalesce(does, ''), coalesce((extract(epoch from slot) * 1000000)::bigint, 0)
from torture.audit
order by seq`

func loadStates(ctx context.Context, tx pgx.Tx) ([]*State, error) {
	rows, err := tx.Query(ctx, loadStatesSQL)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToAddrOfStructByPos[State])
}

func (a *Audit) loadRest(ctx context.Context, tx pgx.Tx) error {
	rows, err := tx.Query(ctx, "select job, fence, child, xid from torture.effects")
	if err != nil {
		return err
	}
	if a.Effects, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Effect]); err != nil {
		return err
	}
	if rows, err = tx.Query(ctx, "select job, xid from torture.archived"); err != nil {
		return err
	}
	var key [2]int64
	if _, err = pgx.ForEachRow(rows, []any{&key[0], &key[1]}, func() error { a.Archived[key]++; return nil }); err != nil {
		return err
	}
	if rows, err = tx.Query(ctx, `
select schedule_id || '@' || to_char(slot at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"') from rebase.schedule_slots`); err != nil {
		return err
	}
	var slot string
	if _, err = pgx.ForEachRow(rows, []any{&slot}, func() error { a.Fired[slot]++; return nil }); err != nil {
		return err
	}
	if rows, err = tx.Query(ctx, `
select id, (extract(epoch from created_at) * 1000000)::bigint, (extract(epoch from next_slot) * 1000000)::bigint, missed,
  (extract(epoch from clock_timestamp()) * 1000000)::bigint
from rebase.schedules order by id`); err != nil {
		return err
	}
	if a.Schedules, err = pgx.CollectRows(rows, pgx.RowToStructByPos[ScheduleEnd]); err != nil {
		return err
	}
	return tx.QueryRow(ctx, "select count(*) from rebase.claims").Scan(&a.Claims)
}

const commitsSQL = `
select a.xid, coalesce((extract(epoch from pg_xact_commit_timestamp(a.xid::text::xid)) * 1000000)::bigint, 0)
from (select distinct xid from torture.audit) a`

// ReadCommits returns the commit time of each transaction in the audit, in µs, or 0 if it is unknown.
func ReadCommits(ctx context.Context, conn *pgx.Conn) (map[int64]int64, error) {
	rows, err := conn.Query(ctx, commitsSQL)
	if err != nil {
		return nil, err
	}
	commits := map[int64]int64{}
	var xid, at int64
	_, err = pgx.ForEachRow(rows, []any{&xid, &at}, func() error { commits[xid] = at; return nil })
	return commits, err
}

// WriteStates stores the audit next to the record, because the server is removed after the run.
func (a *Audit) WriteStates(name string) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	out := bufio.NewWriter(file)
	for _, s := range a.States {
		if err := json.NewEncoder(out).Encode(s); err != nil {
			return errors.Join(err, file.Close())
		}
	}
	return errors.Join(out.Flush(), file.Close())
}
