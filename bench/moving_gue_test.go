package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"github.com/vgarvardt/gue/v5"
	"github.com/vgarvardt/gue/v5/adapter/pgxv5"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

type gueMove struct {
	*move
	client *gue.Client
}

func newGueMove(t *testing.T) gueMove {
	ctx, pool := t.Context(), pgtest.New(t)
	dir, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/vgarvardt/gue/v5").Output()
	require.NoError(t, err)
	schema, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "migrations", "schema.sql"))
	require.NoError(t, err)
	_, err = pool.Exec(ctx, string(schema), pgx.QueryExecModeSimpleProtocol)
	require.NoError(t, err)
	config := pool.Config()
	config.MaxConns = 10 // each running job holds a connection
	own, err := pgxpool.NewWithConfig(ctx, config)
	require.NoError(t, err)
	t.Cleanup(own.Close)
	client, err := gue.NewClient(pgxv5.NewConnPool(own))
	require.NoError(t, err)
	return gueMove{newMove(t, pool, "from-gue.sql", `select job_id, md5(j::text) from gue_jobs j`), client}
}

// enqueue returns a job that gue has brought into the state.
func (m gueMove) enqueue(state, jobType, queue, args string) *gue.Job {
	job := &gue.Job{Type: jobType, Queue: queue, Args: []byte(args)}
	if state == "scheduled" {
		job.RunAt = time.Now().Add(time.Hour)
	}
	require.NoError(m, m.client.Enqueue(m.Context(), job))
	if state == "due" || state == "scheduled" {
		return job
	}
	locked, err := m.client.LockJobByID(m.Context(), job.ID)
	require.NoError(m, err)
	if state == "failed" {
		require.NoError(m, locked.Error(m.Context(), errors.New("failure")))
	}
	m.Cleanup(func() { require.NoError(m, locked.Done(context.Background())) })
	return job
}

func (m gueMove) mustStay(job *gue.Job, outcome string) { m.listed[job.ID.String()] = outcome }

func (m gueMove) mustMove(job *gue.Job, key string) {
	var runAt time.Time
	var failures int
	var lastError string
	const query = `select run_at, error_count, coalesce(last_error, '') from gue_jobs where job_id = $1`
	require.NoError(m, m.pool.QueryRow(m.Context(), query, job.ID.String()).Scan(&runAt, &failures, &lastError))
	m.moved[job.ID.String()] = movedJob{
		Task: job.Type, Payload: cmp.Or(string(job.Args), "null"), Key: key, Lane: job.Queue,
		Attempts: failures, MaxAttempts: math.MaxInt32, LastError: lastError, RunAt: runAt.UnixMicro(),
	}
}

func TestJobsMovedFromGueArriveOrAreListedInEachState(t *testing.T) {
	t.Parallel()
	m := newGueMove(t)
	for _, state := range []string{"due", "scheduled", "failed", "running"} {
		for _, jobType := range []string{"credit", "tidy", "unported"} {
			for _, queue := range []string{"", "eu", "held"} {
				job := m.enqueue(state, jobType, queue, fmt.Sprintf(`{"Reference": %q}`, state+queue))
				switch {
				case state == "running":
					m.mustStay(job, "running")
				case jobType == "unported":
					m.mustStay(job, "not ported")
				case queue == "held":
					m.mustStay(job, "other queue")
				case jobType == "credit":
					m.mustMove(job, "credit-"+state+queue)
				default:
					m.mustMove(job, "")
				}
			}
		}
	}
	m.check()
}

func TestJobsMovedFromGueExcludeThoseThatRebaseCannotStore(t *testing.T) {
	t.Parallel()
	m := newGueMove(t)
	m.mustStay(m.enqueue("scheduled", "credit", "", `{"Cents": 2, "Reference": "r7"}`), "key taken")
	m.mustMove(m.enqueue("due", "credit", "", `{"Cents": 1, "Reference": "r7"}`), "credit-r7")
	m.mustMove(m.enqueue("due", "tidy", "", ""), "")
	m.mustStay(m.enqueue("due", "tidy", "", `"`+strings.Repeat("x", 1<<20)+`"`), "too large")
	for _, args := range []string{"text", "\xff\x00", `"\u0000"`, "1e999999"} {
		m.mustStay(m.enqueue("due", "tidy", "", args), "not JSON")
	}
	m.check()
}
