package webhook_test

// An attempt has only one deadline, which is the dispatcher's and not the client's.

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// silent is a transport whose requests end only with their context.
type silent struct{}

func (silent) RoundTrip(req *http.Request) (*http.Response, error) {
	<-req.Context().Done()
	return nil, req.Context().Err()
}

func TestTheTimeoutOfTheDispatcherAppliesWithAnyClient(t *testing.T) {
	t.Parallel()
	queue := rebase.New(pgtest.New(t), nil) // not used by Ping
	guarded := func(timeout time.Duration) *http.Client {
		return webhook.NewClientWithDial(webhook.ClientOptions{Timeout: timeout, Resolver: names(map[string][]string{"shop.example": {working4}})},
			(&network{}).dial)
	}
	for name, c := range map[string]struct {
		client        func() *http.Client
		timeout, want time.Duration
	}{
		"longer than the client's default": {func() *http.Client { return guarded(0) }, 30 * time.Second, 30 * time.Second},
		"longer than the client's own":     {func() *http.Client { return guarded(5 * time.Second) }, 30 * time.Second, 30 * time.Second},
		"shorter than the client's":        {func() *http.Client { return guarded(0) }, 3 * time.Second, 3 * time.Second},
		"unset, client unset":              {func() *http.Client { return guarded(0) }, 0, 20 * time.Second},
		"unset, client shorter":            {func() *http.Client { return guarded(5 * time.Second) }, 0, 5 * time.Second},
		"unset, client longer":             {func() *http.Client { return guarded(time.Minute) }, 0, 20 * time.Second},
		"third-party client": {func() *http.Client { return &http.Client{Transport: silent{}, Timeout: 5 * time.Second} },
			30 * time.Second, 30 * time.Second},
		"third-party client without a timeout": {func() *http.Client { return &http.Client{Transport: silent{}} }, 0, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := c.client()
				before := client.Timeout
				d := webhook.New(queue, webhook.Static(map[string]webhook.Endpoint{"shop": endpointTo(t, "http://shop.example")}),
					&webhook.Options{Client: client, Timeout: c.timeout})
				began := time.Now()
				requireCode(t, d.Ping(t.Context(), "shop"), "timeout", false)
				require.Equal(t, c.want, time.Since(began))
				require.Equal(t, before, client.Timeout, "the caller's client is not changed")
			})
		})
	}
}

// An attempt that times out is repeated, even if the endpoint has accepted the delivery.
func TestAHookThatWaitsForItsContextDoesNotRepeatTheDelivery(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	accept := roundTripper(func(*http.Request) (*http.Response, error) { return &http.Response{StatusCode: 200}, nil })
	d := r.to("shop.test", &webhook.Options{
		Client:     &http.Client{Transport: accept},
		Timeout:    time.Millisecond,
		OnDelivery: func(ctx context.Context, _ webhook.Attempt) { <-ctx.Done() },
	})
	require.Equal(t, rebase.StatusSucceeded, r.attempt(d, r.send(d).JobID).Status)
}

func TestAHookHasTimeAfterARequestHasTimedOut(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ended := make(chan error, 1)
	d := r.to("shop.test", &webhook.Options{
		Client:     &http.Client{Transport: silent{}},
		Timeout:    time.Millisecond,
		OnDelivery: func(ctx context.Context, _ webhook.Attempt) { ended <- ctx.Err() },
	})
	require.Equal(t, "webhook: timeout", r.attempt(d, r.send(d).JobID).LastError)
	require.NoError(t, <-ended)
}

// A worker with a short lease accepts a dispatcher that sets no timeout.
func TestTheDefaultTimeoutFitsAShortLease(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	store := webhook.Static(nil)
	w := func() *rebase.Worker {
		return rebase.NewWorker(r.q, &rebase.WorkerOptions{VisibilityTimeout: 31 * time.Second})
	}
	require.NotPanics(t, func() { webhook.New(r.q, store, nil).Register(w()) })
	require.PanicsWithValue(t, "webhook: Register: the timeout 20s is not below a third of the visibility timeout 31s",
		func() { webhook.New(r.q, store, &webhook.Options{Timeout: 20 * time.Second}).Register(w()) })
}
