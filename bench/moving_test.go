package main

// The manual has a file with a statement that moves the waiting jobs of River, and one for gue. The tests run it on jobs that
// these libraries have enqueued and run. Each job must either arrive once, or stay unchanged and be listed.

import (
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/stretchr/testify/require"
)

// A move is such a file, and the result that its statement must have.
type move struct {
	*testing.T
	pool    *pgxpool.Pool
	file    string
	oldRows string // selects the id and the whole row of each job in the old queue

	moved  map[string]movedJob // by the id in the old queue
	listed map[string]string   // the outcomes of the jobs that stay, by id
}

// A movedJob contains the fields that must not change.
type movedJob struct {
	Task, Payload, Key, Lane string
	Attempts, MaxAttempts    int
	LastError                string
	RunAt                    int64 // in microseconds
}

func newMove(t *testing.T, pool *pgxpool.Pool, file, oldRows string) *move {
	return &move{T: t, pool: pool, file: file, oldRows: oldRows, moved: map[string]movedJob{}, listed: map[string]string{}}
}

// check runs the statement twice. The second run must change nothing.
func (m *move) check() {
	m.Helper()
	staying := m.oldJobs()
	var arriving []movedJob
	for id, job := range m.moved {
		delete(staying, id)
		if job.RunAt <= time.Now().UnixMicro() {
			job.RunAt = 0 // a job that is due waits from its move
		}
		arriving = append(arriving, job)
	}
	for range 2 {
		require.Equal(m, m.listed, m.runFile())
		require.True(m, maps.Equal(staying, m.oldJobs()), "exactly the moved jobs have left, and the others are unchanged")
		require.ElementsMatch(m, arriving, collect[movedJob](m, `
			select task, payload::text, coalesce(idempotency_key, ''), lane, attempts, max_attempts, coalesce(last_error, ''),
				case when run_at <= created_at then 0 else (extract(epoch from run_at) * 1e6)::bigint end
			from rebase.jobs`))
	}
}

// runFile returns the outcomes that the statement lists, by id. The file must explain each of them.
func (m *move) runFile() map[string]string {
	text, err := os.ReadFile(harness.Document("docs/guides/" + m.file))
	require.NoError(m, err)
	conn, err := m.pool.Acquire(m.Context())
	require.NoError(m, err)
	defer conn.Release()
	results, err := conn.Conn().PgConn().Exec(m.Context(), "set local time zone 'Pacific/Kiritimati';"+string(text)).ReadAll()
	require.NoError(m, err)

	listed := map[string]string{}
	for _, row := range results[len(results)-1].Rows {
		outcome, ids := string(row[0]), string(row[3])
		if ids == "" {
			continue
		}
		require.Contains(m, string(text), "\n--   "+outcome+"  ")
		for id := range strings.SplitSeq(strings.Trim(ids, "{}"), ",") {
			listed[id] = outcome
		}
	}
	return listed
}

func (m *move) oldJobs() map[string]string {
	jobs := map[string]string{}
	for _, job := range collect[struct{ ID, Row string }](m, m.oldRows) {
		jobs[job.ID] = job.Row
	}
	return jobs
}

// await waits until the query returns true.
func (m *move) await(query string, args ...any) {
	m.Helper()
	require.Eventually(m, func() bool {
		var done bool
		err := m.pool.QueryRow(m.Context(), query, args...).Scan(&done)
		return err == nil && done
	}, time.Minute, 10*time.Millisecond, "%s %v", query, args)
}

func collect[T any](m *move, query string) []T {
	rows, err := m.pool.Query(m.Context(), query)
	require.NoError(m, err)
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[T])
	require.NoError(m, err)
	return all
}
