package health_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestTheLogAndTheFindingOfABlockedDeliveryNameTheOptionThatAllowsIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	receiver := httptest.NewServer(http.NotFoundHandler())
	defer receiver.Close()
	store := webhook.Static(map[string]webhook.Endpoint{"shop": {URL: receiver.URL, Secrets: []webhook.Secret{webhook.NewSecret()}}})
	d := webhook.New(s.Q, store, nil)
	_, err := d.Send(s.ctx, nil, webhook.Delivery{Endpoint: "shop", Event: "paid"})
	s.must(err)
	w := s.Worker(nil)
	d.Register(w)
	_, err = w.RunOnce(s.ctx)
	s.must(err)
	const remedy = "ClientOptions.Allow"
	require.NotEmpty(t, s.Log.Matching("blocked: loopback", remedy))
	findings := s.verdict().Findings
	i := slices.IndexFunc(findings, func(f health.Finding) bool { return f.Kind == health.KindDeadLetters })
	require.NotEqual(t, -1, i)
	require.Contains(t, findings[i].Sentence, remedy)
}

func TestTheVerdictTakesNoNewerJobForTheWorkOfADeadLetterWithSignalsToItsKey(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	tx := s.Begin(pgx.TxOptions{})
	dead, err := rebase.Signal[int]("comment").SendOrStartTx(s.ctx, s.Q, tx, rebase.Item{Task: "digest", Options: harness.Keyed("ada")}, 1)
	s.must(err)
	s.must(tx.Commit(s.ctx))
	s.Enqueue("report", &rebase.EnqueueOptions{After: []int64{dead.ID}})
	s.Ended(dead.ID, rebase.StatusFailed)
	s.PassAll()
	s.AgeJobs("1 hour")
	finding := func() health.Finding {
		findings := s.verdict().Findings
		i := slices.IndexFunc(findings, func(f health.Finding) bool { return f.Kind == health.KindDependencyFailed })
		require.NotEqual(t, -1, i)
		return findings[i]
	}
	newer := s.Enqueue("digest", harness.Keyed("ada"))
	require.Contains(t, finding().Next, "but not the same signals")
	s.Ended(newer, rebase.StatusSucceeded)
	require.Equal(t, health.RetryJob, finding().Action)
}

func TestTheFindingOfAFailingJobNamesTheSequenceThatWaitsBehindIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	ids := s.EnqueueMany("post", 4, &rebase.EnqueueOptions{Sequence: "account-7", MaxAttempts: 25})
	for range 3 {
		s.once("post", returns(harness.ErrBoom), nil)
		s.Later("61 min")
	}
	s.once("post", returns(harness.ErrBoom), nil)
	s.EnqueueMany("post", 3, &rebase.EnqueueOptions{Sequence: "account-8"})
	s.once("post", harness.Succeed, nil)
	s.IdleWorker("post")
	report := s.verdict()
	require.Equal(t, "Act now: sequence account-7 waits behind a failing job", report.Heading)
	f := report.Findings[0]
	require.Equal(t, []any{"account-7", ids[0]}, []any{f.Sequence, f.Job})
	require.Contains(t, f.Sentence, "Sequence “account-7” waits behind job 1.")
}
