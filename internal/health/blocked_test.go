package health_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/webhook"
)

func TestTheLogAndTheFindingOfABlockedDeliveryNameTheOptionThatAllowsIt(t *testing.T) {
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
