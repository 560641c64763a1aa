package schemas

import (
	"context"
	"crypto/rand"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgbouncer"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/upkeep/lockfile"
)

// TestMain makes the test binary a worker when it is started as one.
func TestMain(m *testing.M) {
	if child.Is() {
		os.Exit(child.Main(serve))
	}
	bridge.Slack = 20
	pgtest.Main(m)
}

// A service is the address and the schema with which a process works.
type service struct{ URL, Schema string }

// serve runs a worker with default options. The first run of each job lasts until the process ends.
func serve(ctx context.Context, s service) error {
	pool, err := pgxpool.New(ctx, s.URL)
	if err != nil {
		return err
	}
	w := rebase.NewWorker(rebase.New(pool, &rebase.Options{Schema: s.Schema}), nil)
	w.Register("t", func(ctx context.Context, job *rebase.Job) error {
		if job.Runs > 1 {
			return nil
		}
		return harness.UntilDone(ctx, job)
	}, nil)
	return w.Run(ctx)
}

// newService returns a service whose role has the documented grants on its schema, and connects through PgBouncer.
func newService(t *testing.T, owner *harness.Rig, roles ...string) service {
	schema, _ := pg.NewSchema(owner.Q.Schema())
	role := harness.RoleIn(t, owner.Pool, schema, roles...)
	password := rand.Text() // the server may be open to the network
	owner.Exec("alter role " + role + " login password '" + password + "'")
	address, err := url.Parse(pgtest.URL(t, owner.Pool))
	require.NoError(t, err)
	address.User = url.UserPassword(role, password)
	pooler, err := pgbouncer.Start(t.Context(), pgbouncer.Config{Database: address.String(), PoolSize: 2, Clients: 100, Dir: t.TempDir()})
	pgtest.SkipWithoutPooler(t, err)
	require.NoError(t, err)
	t.Cleanup(pooler.Close)
	return service{URL: pooler.URL + "&default_query_exec_mode=exec", Schema: schema.Name()}
}

func (s service) start(t *testing.T) *child.Process {
	p, err := child.Start(s.Schema, filepath.Join(t.TempDir(), "log"), s, func(state *os.ProcessState) {
		t.Cleanup(func() { lockfile.RemoveOf(state.Pid()) })
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Kill()) })
	return p
}

func TestTwoServicesBehindPgBouncerCannotReadOrTakeEachOthersJobs(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	ctx := t.Context()
	pool := pgtest.Empty(t)
	owners := []*harness.Rig{rigIn(t, pool, "billing"), rigIn(t, pool, "shop")}
	var services []service
	var processes []*child.Process
	for i, owner := range owners {
		s := newService(t, owner, "worker")
		services = append(services, s)
		processes = append(processes, s.start(t))

		own, err := pgxpool.New(ctx, s.URL)
		require.NoError(t, err)
		defer own.Close()
		owner.Ends(harness.NewRigWith(t, own, &rebase.Options{Schema: s.Schema}).Enqueue("t", nil), rebase.StatusRunning)

		other := owners[1-i].Q.Schema()
		_, err = own.Exec(ctx, "select payload from "+other+".jobs")
		harness.RequireState(t, err, "42501")
		_, err = rebase.New(own, &rebase.Options{Schema: other}).Job(ctx, 1)
		harness.RequireState(t, err, "42501")
	}

	// The lease lasts five minutes, so only the lock file can bring the job back.
	before := owners[1].Job(1)
	require.NoError(t, processes[0].Kill())
	services[1].start(t)
	owners[1].Until(func() bool { return len(owners[1].Stats().Workers) == 2 }, "the second worker of the shop has read the lock files")
	services[0].start(t)
	owners[0].Ends(1, rebase.StatusSucceeded)
	after := owners[1].Job(1)
	require.Equal(t, []any{rebase.StatusRunning, 1, before.LockedBy}, []any{after.Status, after.Runs, after.LockedBy})
}

// producer returns the queue of a service behind PgBouncer that has only the given roles.
func producer(t *testing.T, owner *harness.Rig, opts rebase.Options, roles ...string) *harness.Rig {
	s := newService(t, owner, roles...)
	pool, err := pgxpool.New(t.Context(), s.URL)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	opts.Schema = s.Schema
	return harness.NewRigWith(t, pool, &opts)
}

func TestAProducerBehindPgBouncerSetsSchedulesInItsTransaction(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	ctx := t.Context()
	owner := rigIn(t, pgtest.Empty(t), "billing")
	tenant := func(context.Context) map[string]string { return map[string]string{"tenant": "7"} }
	p := producer(t, owner, rebase.Options{Meta: tenant}, "producer", "scheduler")
	require.NoError(t, pgx.BeginFunc(ctx, p.Pool, func(tx pgx.Tx) error {
		for _, id := range []string{"kept", "kept", "gone"} {
			require.NoError(t, p.Q.SetScheduleTx(ctx, tx, rebase.Schedule{ID: id, Cron: "@daily", Task: "t"}))
		}
		require.NoError(t, p.Q.DeleteScheduleTx(ctx, tx, "gone"))
		_, err := p.Q.EnqueueTx(ctx, tx, "t", nil, nil)
		return err
	}))
	require.Equal(t, []string{"kept"}, harness.List[string](owner, `select id from billing.schedules`))
	require.Equal(t, "7", owner.Job(1).Meta["tenant"])
}

func TestConcurrentEnqueuesOfAProducerShareCommitsBehindPgBouncer(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	owner := rigIn(t, pgtest.Empty(t), "billing")
	var begun atomic.Int64
	count := func(context.Context) map[string]string { begun.Add(1); return nil }
	p := producer(t, owner, rebase.Options{Meta: count}, "producer")
	lock, err := owner.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer lock.Rollback(context.Background())
	_, err = lock.Exec(t.Context(), `lock table billing.jobs`)
	require.NoError(t, err)

	errs := make([]error, 200)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() {
			_, errs[i] = p.Q.Enqueue(t.Context(), "t", i, []*rebase.EnqueueOptions{nil, {Lane: "l", MaxAttempts: 3}}[i%2])
		})
	}
	owner.Until(func() bool { return int(begun.Load()) == len(errs) }, "the calls have begun")
	require.NoError(t, lock.Rollback(t.Context()))
	all.Wait()
	require.NoError(t, errors.Join(errs...))
	require.Equal(t, len(errs), harness.Ask[int](owner, `select count(distinct payload) from billing.jobs`))
	require.Less(t, harness.Ask[int](owner, `select count(distinct xmin::text) from billing.jobs`), len(errs)/2)
}
