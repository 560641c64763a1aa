package schemas

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
	"github.com/rebasejobs/rebase/webhook"
)

// rigIn returns a rig whose queue is in the schema, which it migrates.
func rigIn(t *testing.T, pool *pgxpool.Pool, schema string) *harness.Rig {
	r := harness.NewRigWith(t, pool, &rebase.Options{Schema: schema})
	require.NoError(t, r.Q.Migrate(t.Context()))
	require.NoError(t, r.Q.Check(t.Context()))
	require.Equal(t, schema, r.Q.Schema())
	return r
}

// A shop is a service that uses most features. All shops have the same tasks, keys and ids.
type shop struct {
	*harness.Rig
	name  string
	hooks *webhook.Dispatcher
}

const (
	approve rebase.Signal[string] = "approve"
	ordered rebase.Topic[string]  = "ordered"
	mail    rebase.Task[string]   = "mail"

	// usersText must arrive as it is, in a statement and in a value.
	usersText = "rebase.jobs 'rebase' rebase_jobs lock(7236"
)

type unsealed struct{}

func (unsealed) Seal(_ context.Context, text, _ []byte) ([]byte, error) { return text, nil }
func (unsealed) Open(_ context.Context, text, _ []byte) ([]byte, error) { return text, nil }

func openShop(t *testing.T, pool *pgxpool.Pool, name string) *shop {
	s := &shop{Rig: rigIn(t, pool, name), name: name}
	store := webhook.NewQueueStore(s.Q, unsealed{})
	require.NoError(t, store.Migrate(t.Context()))
	endpoint := webhook.Endpoint{URL: "https://example.org/hook", Secrets: []webhook.Secret{webhook.NewSecret()}, Events: []string{"x"}}
	require.NoError(t, store.Put(t.Context(), name, endpoint))
	s.hooks = webhook.New(s.Q, store, nil) // no worker delivers

	w := s.Worker(&rebase.WorkerOptions{PollInterval: harness.NoPolls})
	mail.Handle(w, func(_ context.Context, _ *rebase.Job, from string) error {
		if from != name {
			return rebase.Permanent(errors.New("a job of " + from))
		}
		return nil
	}, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 1000}, LaneConcurrency: 1})
	w.Register("order", s.order, nil)
	w.Register("hang", harness.UntilDone, nil)
	ordered.Subscribe(w, mail)
	w.Schedule(rebase.Schedule{ID: "on-start", Cron: harness.DistantCron(), Task: string(mail), Payload: name, RunOnStart: true})
	s.Start(w)
	s.Until(func() bool { return s.count(rebase.StatusSucceeded, "mail") > 0 }, "the schedule fires")
	s.WaitForSleep(w)
	return s
}

func (s *shop) order(ctx context.Context, job *rebase.Job) error {
	text, err := rebase.StepTx(ctx, job, "read", func(ctx context.Context, tx pgx.Tx) (text string, err error) {
		return text, tx.QueryRow(ctx, "select $$"+usersText+"$$").Scan(&text)
	})
	if err != nil {
		return err
	}
	if _, _, err := approve.Await(ctx, job, time.Hour); err != nil {
		return err
	}
	if err := job.SetResult(text); err != nil {
		return err
	}
	return pgx.BeginFunc(ctx, s.Pool, func(tx pgx.Tx) error { return errors.Join(job.SaveTx(ctx, tx, 1), job.CompleteTx(ctx, tx)) })
}

// enqueue makes jobs with each kind of option, and returns the id of the order.
func (s *shop) enqueue(tx pgx.Tx) int64 {
	ctx := s.T.Context()
	order := harness.One(s.T)(s.Q.EnqueueTx(ctx, tx, "order", usersText, harness.Keyed(usersText)))
	for _, o := range []*rebase.EnqueueOptions{
		{Lane: usersText},
		{IdempotencyKey: "k", Replace: true},
		{IdempotencyKey: "k", Debounce: time.Millisecond},
		{IdempotencyKey: "u", UniqueFor: time.Hour},
		{Sequence: "s"},
		{Sequence: "s"},
		{After: []int64{order}},
		{Children: []rebase.Item{mail.Item(s.name, nil)}},
	} {
		_, err := mail.EnqueueTx(ctx, s.Q, tx, s.name, o)
		require.NoError(s.T, err)
	}
	n, err := ordered.PublishTx(ctx, s.Q, tx, s.name, nil)
	require.NoError(s.T, err)
	require.Equal(s.T, 1, n)
	sent, err := s.hooks.Publish(ctx, tx, webhook.Delivery{Event: "x", Body: []byte("{}")})
	require.NoError(s.T, err)
	require.Len(s.T, sent, 1)
	require.NoError(s.T, approve.SendTx(ctx, s.Q, tx, order, "yes"))
	return order
}

func (s *shop) count(status rebase.Status, task string) int {
	return len(s.Listed(rebase.Filter{Task: task, Status: status}))
}

// The third queue has the default name, so a statement that is not translated would change it, or wait for its locks.
func TestTwoQueuesShareAPoolAndATransactionAndLeaveAThirdAlone(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	ctx := t.Context()
	third := harness.NewRig(t)
	heard := third.Listen("mail")
	locks := third.Begin(pgx.TxOptions{})
	_, err := locks.Exec(ctx, `do $$ begin
		execute (select 'lock table ' || string_agg(format('rebase.%I', tablename), ', ') from pg_tables where schemaname = 'rebase');
		perform pg_advisory_xact_lock(x'726562617365'::bigint), pg_advisory_xact_lock(7237, hashtext('mail')), pg_advisory_xact_lock(7238, 0),
			pg_advisory_xact_lock(7239, 0);
	end $$`)
	require.NoError(t, err)
	billing, staging := openShop(t, third.Pool, "billing"), openShop(t, third.Pool, "my_rebase")
	shops := []*shop{billing, staging}

	tx := third.Begin(pgx.TxOptions{})
	order := billing.enqueue(tx)
	require.Equal(t, order, staging.enqueue(tx))
	require.NoError(t, tx.Commit(ctx))
	db := stdlib.OpenDBFromPool(third.Pool)
	defer db.Close()
	for _, s := range shops {
		job := s.Ends(order, rebase.StatusSucceeded)
		require.JSONEq(t, `"`+usersText+`"`, string(job.Result))
		require.JSONEq(t, `"`+usersText+`"`, string(job.Payload))

		sqlTx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		id := harness.One(t)(mail.EnqueueTx(ctx, s.Q, rebase.SQL(sqlTx), s.name, &rebase.EnqueueOptions{Delay: time.Millisecond}))
		require.NoError(t, sqlTx.Commit())
		s.Ends(id, rebase.StatusSucceeded)
		s.Ends(harness.Ask[int64](s.Rig, `select `+s.name+`.enqueue('mail', to_jsonb($1::text))`, s.name), rebase.StatusSucceeded)
		s.Until(func() bool {
			return len(s.Listed(rebase.Filter{Task: "mail"})) == s.count(rebase.StatusSucceeded, "mail")
		}, "all mail is sent")

		for _, path := range []string{"/", "/jobs", "/job?id=" + harness.Itoa(order), "/task?task=mail", "/dead", "/schedules", "/workers", "/webhooks"} {
			page := httptest.NewRecorder()
			dashboard.New(s.Q, &dashboard.Options{Webhooks: s.hooks}).ServeHTTP(page, httptest.NewRequest("GET", path, nil))
			require.Equal(t, http.StatusOK, page.Code, path)
		}
		require.Len(t, s.Stats().Workers, 1)
	}

	// A cancellation, a pause and a drop concern one queue.
	hangs, other := billing.Enqueue("hang", nil), staging.Enqueue("hang", nil)
	for s, id := range map[*shop]int64{billing: hangs, staging: other} {
		s.Ends(id, rebase.StatusRunning)
	}
	require.NoError(t, billing.Q.Cancel(ctx, hangs, ""))
	require.NoError(t, billing.Q.PauseTask(ctx, "mail"))
	staging.Ends(harness.One(t)(mail.Enqueue(ctx, staging.Q, staging.name, nil)), rebase.StatusSucceeded)
	rigIn(t, third.Pool, "dropped").Exec(`drop schema dropped cascade`)
	staging.Ends(harness.One(t)(mail.Enqueue(ctx, staging.Q, staging.name, nil)), rebase.StatusSucceeded)
	require.Equal(t, 1, staging.count(rebase.StatusRunning, "hang"))
	require.NoError(t, staging.Q.Cancel(ctx, other, ""))

	require.NoError(t, locks.Rollback(ctx))
	require.Empty(t, third.Heard(heard))
	require.Zero(t, third.Jobs())
}

func TestFloorsOfOneSessionBelongToTheirQueue(t *testing.T) {
	t.Parallel()
	pool := pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	r := rigIn(t, pool, "billing")
	require.Equal(t, "7 0", harness.Ask[string](r, `
		select billing.floor('nudges') || ' ' || rebase.floor('nudges') from billing.set_floor('nudges', '7')`))
}

func TestTheHelpersOfTestsFindTheQueue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := rigIn(t, pgtest.Empty(t), "billing")
	w := r.Worker(nil)
	mail.Handle(w, func(ctx context.Context, job *rebase.Job, _ string) error {
		return job.Sleep(ctx, "rest", time.Hour)
	}, nil)
	ordered.Subscribe(w, mail)

	raw := r.Begin(pgx.TxOptions{})
	tx := rebasetest.In(r.Q, raw)
	rebasetest.Subscribe(t, raw, w)
	_, err := ordered.PublishTx(t.Context(), r.Q, tx, usersText, &rebase.EnqueueOptions{Delay: time.Hour})
	require.NoError(t, err)
	require.Equal(t, []string{usersText}, rebasetest.Payloads(t, tx, mail))
	rebasetest.Advance(t, tx, time.Hour)
	rebasetest.SkipWait(t, tx, rebasetest.WorkOne(t, raw, w, mail).Job)
	require.Equal(t, rebase.EventSucceeded, rebasetest.WorkOne(t, tx, w, mail).Outcome)
	var text string
	require.NoError(t, tx.QueryRow(t.Context(), "select $$"+usersText+"$$").Scan(&text))
	require.Equal(t, usersText, text)
	require.NoError(t, tx.Rollback(t.Context()))

	r.Enqueue("later", &rebase.EnqueueOptions{Delay: time.Hour})
	rebasetest.Advance(t, rebasetest.In(r.Q, nil), time.Hour)
	require.Equal(t, 1, r.Once("later", nil, harness.Succeed))
}

func TestArchiveGetsATransactionThatChangesNoStatement(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := rigIn(t, pgtest.Empty(t), "billing")
	r.Enqueue("t", nil)
	r.Once("t", nil, harness.Succeed)
	texts := make(chan string, 1)
	archive := func(ctx context.Context, tx pgx.Tx, _ []*rebase.Job) error {
		var text string
		err := tx.QueryRow(ctx, "select $$"+usersText+"$$").Scan(&text)
		texts <- text
		return err
	}
	r.Exec(`update billing.jobs set finished_at = finished_at - interval '1 year'`)
	r.Handle("t", &rebase.WorkerOptions{Retention: rebase.Retention{Archive: archive}}, harness.Succeed)
	require.Equal(t, usersText, harness.Await(t, texts))
}
