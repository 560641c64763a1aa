package pools_test

// A pool of pgxpool.New2 does not reveal how it connects. So everything works that needs no connection of its own.

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	rebaseotel "github.com/rebasejobs/rebase/otel"
	rebaseprom "github.com/rebasejobs/rebase/prom"
	"github.com/rebasejobs/rebase/rebasetest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestMain(m *testing.M) {
	bridge.Slack = 20
	pgtest.Main(m)
}

const mail rebase.Task[int] = "mail"

const advice = "create the pool with pgxpool.New or NewWithConfig"

// newRigs returns a rig on a pool of New2, and an ordinary one on the same database.
func newRigs(t *testing.T) (r, ordinary *harness.Rig) {
	ordinary = harness.NewRigOn(t, pgtest.Empty(t))
	pool, err := pgxpool.New2(t.Context(), pgtest.URL(t, ordinary.Pool), pgxpool.Options{})
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	r = harness.NewRigOn(t, pool)
	require.NoError(t, r.Q.Migrate(t.Context()))
	return r, ordinary
}

func status(h http.Handler, path string) int {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code
}

func TestAWorkerNamesThePoolThatItNeeds(t *testing.T) {
	t.Parallel()
	r, _ := newRigs(t)
	w := r.Worker(nil)
	w.Register("mail", harness.Succeed, nil)
	require.ErrorContains(t, w.Run(t.Context()), advice)
	_, err := w.RunOnce(t.Context())
	require.ErrorContains(t, err, advice)
	require.Equal(t, http.StatusServiceUnavailable, status(w.Health(), "/ready"))
}

func TestProducersAndOperatorsWork(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r, ordinary := newRigs(t)
	require.NoError(t, r.Q.Check(ctx))
	id := harness.One(t)(rebaseotel.New(nil).Enqueue(ctx, r.Q, mail.Item(1, nil)))
	require.NoError(t, r.Q.Cancel(ctx, id, ""))
	require.NoError(t, r.Q.Retry(ctx, id))
	require.NotEmpty(t, r.Explain(id).String())
	require.Equal(t, []int64{id}, r.Listed(rebase.Filter{}))

	require.Equal(t, 1, testutil.CollectAndCount(rebaseprom.NewCollector(r.Q, nil), "rebase_jobs_ready"))
	for path := range strings.FieldsSeq("/ /jobs /schedules /workers /job?id=" + harness.Itoa(id)) {
		require.Equal(t, http.StatusOK, status(dashboard.New(r.Q, nil), path), path)
	}

	ordinary.Handle("mail", nil, harness.Succeed)
	job, err := r.Q.Wait(ctx, id)
	require.NoError(t, err)
	require.Equal(t, rebase.StatusSucceeded, job.Status)
}

func TestWebhooksAreEnqueued(t *testing.T) {
	t.Parallel()
	r, _ := newRigs(t)
	sealer, err := webhook.AESGCM(make([]byte, 32))
	require.NoError(t, err)
	store := webhook.NewPGStore(r.Pool, sealer)
	require.NoError(t, store.Migrate(t.Context()))
	require.NoError(t, store.Put(t.Context(), "shop", webhook.Endpoint{URL: "https://shop.test", Secrets: []webhook.Secret{webhook.NewSecret()}}))
	_, err = webhook.New(r.Q, store, nil).Send(t.Context(), nil, webhook.Delivery{Endpoint: "shop", Body: []byte("{}")})
	require.NoError(t, err)
	require.Equal(t, 1, r.Jobs())
}

func TestRebasetestRunsAWorkflow(t *testing.T) {
	t.Parallel()
	r, _ := newRigs(t)
	w := r.Worker(nil)
	mail.Handle(w, func(ctx context.Context, job *rebase.Job, n int) error {
		_, err := rebase.Step(ctx, job, "send", func(context.Context) (int, error) { return n, nil })
		return err
	}, nil)
	tx := r.Begin(pgx.TxOptions{})
	harness.One(t)(mail.EnqueueTx(t.Context(), r.Q, tx, 1, nil))
	require.Equal(t, rebase.StatusSucceeded, rebasetest.WorkOne(t, tx, w, mail).Job.Status)
}

func TestAClusterDoesEverythingExceptRun(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	nodes := map[string]*cluster.Node{}
	for _, name := range []string{"home", "forgotten", "new"} {
		r, _ := newRigs(t)
		nodes[name] = &cluster.Node{Name: name, Pool: r.Pool}
	}
	require.NoError(t, cluster.New([]*cluster.Node{nodes["home"], nodes["forgotten"]}, nil).Migrate(ctx))
	c := cluster.New([]*cluster.Node{{Name: "home", Pool: nodes["home"].Pool}, nodes["new"]}, nil)
	require.NoError(t, c.Migrate(ctx))
	statuses, err := c.Status(ctx)
	require.NoError(t, err)
	require.Len(t, statuses, 3, "the new node is not mistaken for the forgotten one")

	worker := func(n *cluster.Node) *rebase.Worker { return rebase.NewWorker(n.Queue, nil) }
	require.ErrorContains(t, c.Run(ctx, worker), advice)
	require.ErrorContains(t, cluster.Citus(nodes["home"].Pool, "orders", nil).Run(ctx, worker), advice)
}
