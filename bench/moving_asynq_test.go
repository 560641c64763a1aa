package main

// The cut-over of docs/guides/from-asynq.md, with a real asynq and a Redis server of the test's own.

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// moveTasks moves the waiting tasks of one asynq queue into rebase. It is the code to copy, and needs nothing else from
// this file. The guide has the steps before and after it.
func moveTasks(ctx context.Context, inspector *asynq.Inspector, name string, pool *pgxpool.Pool, queue *rebase.Queue) error {
	type list = func(string, ...asynq.ListOption) ([]*asynq.TaskInfo, error)
	for _, next := range []list{inspector.ListScheduledTasks, inspector.ListRetryTasks, inspector.ListPendingTasks} {
		for {
			tasks, err := next(name) // always the first page, because deletions shift the others
			if err != nil {
				return err
			}
			if len(tasks) == 0 {
				break
			}
			for _, t := range tasks {
				var expiresIn time.Duration
				if !t.Deadline.IsZero() {
					expiresIn = max(t.Deadline.Sub(t.NextProcessAt), time.Millisecond)
				}
				job, err := queue.Enqueue(ctx, t.Type, json.RawMessage(t.Payload), &rebase.EnqueueOptions{
					IdempotencyKey: t.ID, RunAt: t.NextProcessAt, Meta: t.Headers,
					MaxAttempts: max(t.MaxRetry, t.Retried) + 1, ExpiresIn: expiresIn,
				})
				if err == nil && job.Duplicate { // an earlier call has moved it, or another queue has used its id
					var same bool
					err = pool.QueryRow(ctx, `select payload = coalesce($2::jsonb, 'null') from rebase.jobs where id = $1`,
						job.ID, t.Payload).Scan(&same)
					if err == nil && !same {
						err = fmt.Errorf("job %d has its key, and another payload", job.ID)
					}
				}
				if err == nil && t.Retried > 0 {
					_, err = pool.Exec(ctx, `update rebase.jobs set attempts = $2, last_error = left($3, 4000) where id = $1`,
						job.ID, t.Retried, t.LastErr)
				}
				if err != nil {
					return fmt.Errorf("task %s: %w", t.ID, err)
				}
				if err := inspector.DeleteTask(name, t.ID); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// startRedis returns the address of a new server on loopback.
func startRedis(t *testing.T) string {
	if _, err := exec.LookPath("redis-server"); err != nil && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skip(err)
	}
	for range 5 { // another process can take the port first
		free, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		require.NoError(t, free.Close())
		port := strconv.Itoa(free.Addr().(*net.TCPAddr).Port)
		server := exec.Command("redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "", "--dir", t.TempDir())
		log, err := server.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, server.Start())
		t.Cleanup(func() {
			_ = server.Process.Kill()
			_ = server.Wait()
		})
		for lines := bufio.NewScanner(log); lines.Scan(); {
			if strings.Contains(lines.Text(), "Ready to accept connections") {
				go io.Copy(io.Discard, log)
				return free.Addr().String()
			}
		}
	}
	t.Fatal("redis-server did not start")
	return ""
}

// A killSwitch kills its process before it sends the next command to Redis, once it has seen enough enqueues.
type killSwitch struct{ isDue func() bool }

func (killSwitch) DialHook(next redis.DialHook) redis.DialHook { return next }

func (killSwitch) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (k killSwitch) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if k.isDue() {
			self, _ := os.FindProcess(os.Getpid())
			_ = self.Kill()
			select {}
		}
		return next(ctx, cmd)
	}
}

// TestMoverProcess is the process that the next test starts. It dies between an enqueue and its deletion in Redis.
func TestMoverProcess(t *testing.T) {
	limit, err := strconv.Atoi(os.Getenv("MOVER_DIES_AT"))
	if err != nil {
		t.Skip("only for another test")
	}
	pool, err := pgxpool.New(t.Context(), os.Getenv("MOVER_DATABASE"))
	require.NoError(t, err)
	r := harness.NewRigOn(t, pool)
	client := redis.NewClient(&redis.Options{Addr: os.Getenv("MOVER_REDIS")})
	client.AddHook(killSwitch{isDue: func() bool { return r.Count("true") >= limit }})
	require.NoError(t, moveTasks(t.Context(), asynq.NewInspectorFromRedisClient(client), "default", r.Pool, r.Q))
}

// effects counts the successful runs of each task, in both queues.
type effects struct {
	mu   sync.Mutex
	runs map[int]int
}

func (e *effects) add(payload []byte) error {
	var n int
	if err := json.Unmarshal(payload, &n); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.runs[n]++
	return nil
}

func TestTheCutOverFromAsynqLosesAndRepeatsNoTaskAlthoughTheMoverIsKilled(t *testing.T) {
	t.Parallel()
	const retrying, scheduled, all, slots = 100, 200, 1000, 4
	address := asynq.RedisClientOpt{Addr: startRedis(t)}
	client, inspector := asynq.NewClient(address), asynq.NewInspector(address)
	defer client.Close()
	defer inspector.Close()
	r := harness.NewRig(t)
	await := func(what string, ok func(*asynq.QueueInfo) bool) {
		r.Until(func() bool {
			info, err := inspector.GetQueueInfo("default")
			require.NoError(t, err)
			return ok(info)
		}, "%s", what)
	}

	// The old server fails the first tasks, and is busy with others when the cut-over begins.
	done := effects{runs: map[int]int{}}
	paused := make(chan struct{})
	server := asynq.NewServer(address, asynq.Config{
		Concurrency: slots, LogLevel: asynq.FatalLevel, TaskCheckInterval: 10 * time.Millisecond,
		RetryDelayFunc: func(int, error, *asynq.Task) time.Duration { return time.Hour },
	})
	require.NoError(t, server.Start(asynq.HandlerFunc(func(_ context.Context, task *asynq.Task) error {
		if task.Headers()["aim"] == "retry" {
			return errors.New("failure")
		}
		<-paused
		return done.add(task.Payload())
	})))
	defer server.Shutdown()
	later := time.Now().Add(30 * 24 * time.Hour).Truncate(time.Second)
	for n := range all {
		headers, at := map[string]string{}, time.Now()
		switch {
		case n < retrying:
			headers["aim"] = "retry"
		case n < retrying+scheduled:
			at = later
		}
		task := asynq.NewTaskWithHeaders("mail", []byte(strconv.Itoa(n)), headers)
		if n == 0 {
			task = asynq.NewTaskWithHeaders("mail", nil, headers) // its payload becomes null, which is decoded as 0
		}
		_, err := client.Enqueue(task, asynq.MaxRetry(5), asynq.ProcessAt(at))
		require.NoError(t, err)
	}
	await("asynq is busy", func(q *asynq.QueueInfo) bool { return q.Retry == retrying && q.Active == slots })

	r.Handle("mail", nil, func(_ context.Context, job *rebase.Job) error { return done.add(job.Payload) })
	require.NoError(t, inspector.PauseQueue("default"))
	close(paused)
	await("asynq is idle", func(q *asynq.QueueInfo) bool { return q.Active == 0 && q.Aggregating == 0 })
	require.NoError(t, r.Q.PauseTask(t.Context(), "mail"))
	for _, limit := range []int{50, 250, 400, 600, 900} {
		mover := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestMoverProcess$")
		mover.Env = append(os.Environ(), "MOVER_DIES_AT="+strconv.Itoa(limit),
			"MOVER_REDIS="+address.Addr, "MOVER_DATABASE="+pgtest.URL(t, r.Pool))
		out, err := mover.CombinedOutput()
		require.ErrorContains(t, err, "killed", "%s", out)
		await("one task is in both queues", func(q *asynq.QueueInfo) bool { return q.Size+limit == all-slots+1 })
	}
	require.NoError(t, moveTasks(t.Context(), inspector, "default", r.Pool, r.Q))
	await("Redis is empty", func(q *asynq.QueueInfo) bool { return q.Size == 0 })
	require.Equal(t, scheduled, r.Count("run_at = $1 and max_attempts = 6", later))
	require.Equal(t, retrying, r.Count("meta ->> 'aim' = 'retry' and attempts = 1 and max_attempts = 6 and last_error <> '' and run_at > now()"))

	require.NoError(t, r.Q.ResumeTask(t.Context(), "mail"))
	_, err := r.Q.RunNow(t.Context(), rebase.Filter{Task: "mail"})
	require.NoError(t, err)
	r.Until(func() bool { return r.Count("status <> 'succeeded'") == 0 }, "all jobs have succeeded")
	done.mu.Lock()
	defer done.mu.Unlock()
	for n := range all {
		require.Equal(t, 1, done.runs[n], "runs of task %d", n)
	}
}

// asynq's ids are unique only within a queue.
func TestTheMoverStopsAtATaskWhoseKeyBelongsToAnotherPayload(t *testing.T) {
	t.Parallel()
	address := asynq.RedisClientOpt{Addr: startRedis(t)}
	client, inspector := asynq.NewClient(address), asynq.NewInspector(address)
	defer client.Close()
	defer inspector.Close()
	r := harness.NewRig(t)
	move := func(name, id string, payload []byte) error {
		_, err := client.Enqueue(asynq.NewTask("mail", payload), asynq.Queue(name), asynq.TaskID(id))
		require.NoError(t, err)
		return moveTasks(t.Context(), inspector, name, r.Pool, r.Q)
	}

	// PostgreSQL reformats the first payload, and the second becomes null. Neither difference stops a repeated move.
	for range 2 {
		require.NoError(t, move("high", "order-7", []byte(`{"user":9007199254740992,"a":1}`)))
		require.NoError(t, move("high", "empty", nil))
	}

	err := move("low", "order-7", []byte(`{"user":9007199254740993,"a":1}`))
	require.ErrorContains(t, err, "task order-7: job 1 has its key, and another payload")
	left, err := inspector.ListPendingTasks("low")
	require.NoError(t, err)
	require.Len(t, left, 1)
	require.Equal(t, 2, r.Jobs())
}

func TestAMovedTaskKeepsItsDeadline(t *testing.T) {
	t.Parallel()
	address := asynq.RedisClientOpt{Addr: startRedis(t)}
	client, inspector := asynq.NewClient(address), asynq.NewInspector(address)
	defer client.Close()
	defer inspector.Close()
	for task, opts := range map[string][]asynq.Option{
		"none":    nil,
		"passed":  {asynq.Deadline(time.Now().Add(-time.Hour))},
		"pending": {asynq.Deadline(time.Now().Add(3 * time.Hour))},
		"delayed": {asynq.Deadline(time.Now().Add(3 * time.Hour)), asynq.ProcessIn(time.Hour)},
	} {
		_, err := client.Enqueue(asynq.NewTask(task, []byte("1")), opts...)
		require.NoError(t, err)
	}
	r := harness.NewRig(t)
	require.NoError(t, moveTasks(t.Context(), inspector, "default", r.Pool, r.Q))
	require.Equal(t, []string{"delayed 3", "none", "passed 0", "pending 3"},
		harness.List[string](r, `select concat_ws(' ', task, round(extract(epoch from expires_at - now()) / 3600)) from rebase.jobs order by task`))
}
