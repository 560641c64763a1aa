package webhook_test

// Failures that end a delivery after one attempt, with the reason in its row, and failures that do not.

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// requireEnd runs one attempt and asserts how it ended the delivery.
func (r *rig) requireEnd(d *webhook.Dispatcher, status rebase.Status, reason string) *rebase.Job {
	r.t.Helper()
	job := r.attempt(d, r.send(d).JobID)
	require.Equal(r.t, status, job.Status, job.LastError)
	require.Equal(r.t, reason, job.LastError)
	require.Equal(r.t, 1, job.Attempts)
	return job
}

// notAllowed ends the error for a blocked address.
const notAllowed = ": not in ClientOptions.Allow"

// Addresses that are not public, given as a name or as an address.
func TestForbiddenDestinationsFailAfterOneAttemptWithTheKindOfAddress(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	client := r.guarded(nil, names(map[string][]string{
		"private.test": {"10.0.0.5"}, "metadata.test": {"169.254.169.254"}, "mixed.test": {"93.184.216.34", "127.0.0.1"},
	}))
	trap := newTrap(t)
	for host, reason := range map[string]string{
		"private.test":                  "blocked: private",
		"metadata.test":                 "blocked: link-local",
		"mixed.test":                    "blocked: loopback",
		trap.Addr().String():            "blocked: loopback",
		"[::1]":                         "blocked: loopback",
		"[::ffff:169.254.169.254]":      "blocked: link-local",
		"[64:ff9b::7f00:1]":             "blocked: loopback",
		"[2002:7f00:1::]":               "blocked: 6to4",
		"[2001:0:4136:e378::3f57:fefe]": "blocked: Teredo",
		"100.64.0.1":                    "blocked: carrier NAT",
		"0.0.0.1":                       "blocked: this network",
	} {
		r.requireEnd(r.to(host, &webhook.Options{Client: client}), "failed", "webhook: "+reason+notAllowed)
	}
	trap.requireUntouched(t)
}

// Redirects are never followed, whatever their status and target.
func TestRedirectsFailAfterOneAttemptAndLeadNowhere(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	trap := newTrap(t)
	for code, reason := range map[int]string{
		300: "redirect 300", 301: "redirect 301", 302: "redirect 302", 303: "redirect 303", 304: "redirect 304", 307: "redirect 307", 308: "redirect 308",
	} {
		to := receive(t, func(_ int, w http.ResponseWriter) {
			w.Header().Set("Location", "http://"+trap.Addr().String()+"/"+pathToken)
			w.WriteHeader(code)
		})
		r.requireEnd(r.to(to.addr, nil), "failed", "webhook: "+reason)
		require.Len(t, to.all(), 1)
	}
	trap.requireUntouched(t)
}

// A maintenance page and a wrong result of a name server are temporary. The operator can send the deliveries again that
// they ended.
func TestDeliveriesThatARedirectOrAWrongAddressEndedCanBeSelectedAndSentAgain(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	var wrong atomic.Bool
	client := r.guarded(loopback, func(ctx context.Context, host string) ([]netip.Addr, error) {
		if wrong.Load() {
			return []netip.Addr{netip.MustParseAddr("10.0.0.5")}, nil
		}
		return everywhere(ctx, host)
	})
	to := receive(t, func(n int, w http.ResponseWriter) {
		if n == 1 {
			w.WriteHeader(http.StatusFound)
		}
	})
	d := r.to("shop.test:"+portOf(t, to.addr), &webhook.Options{Client: client})
	redirected := r.requireEnd(d, "failed", "webhook: redirect 302")
	wrong.Store(true)
	client.CloseIdleConnections() // the next attempt must resolve the name again
	blocked := r.requireEnd(d, "failed", "webhook: blocked: private"+notAllowed)
	wrong.Store(false)
	for text, job := range map[string]*rebase.Job{"webhook: redirect": redirected, "webhook: blocked": blocked} {
		n, err := r.q.Redrive(t.Context(), rebase.Filter{Task: webhook.Task, Lane: "shop", ErrorContains: text}, 0)
		require.NoError(t, err)
		require.Equal(t, 1, n, text)
		require.Equal(t, rebase.StatusSucceeded, r.attempt(d, job.ID).Status)
	}
}

// An invalid endpoint is rejected when it is used, without a request.
func TestMisconfiguredEndpointsFailAfterOneAttempt(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := newRig(t)
	to := receive(t, nil)
	secrets := r.endpoint(to.addr).Secrets
	for _, c := range []struct {
		e      webhook.Endpoint
		reason string
	}{
		{webhook.Endpoint{URL: "ftp://" + to.addr + "/" + pathToken, Secrets: secrets}, `URL: scheme "ftp" is not http or https`},
		{webhook.Endpoint{URL: "file:///etc/" + pathToken, Secrets: secrets}, `URL: scheme "file" is not http or https`},
		{webhook.Endpoint{URL: "javascript:" + pathToken, Secrets: secrets}, `URL: scheme "javascript" is not http or https`},
		{webhook.Endpoint{URL: "http://user:" + pathToken + "@" + to.addr, Secrets: secrets}, "URL: has user information; use a header"},
		{webhook.Endpoint{URL: "http://\x00" + pathToken, Secrets: secrets}, "URL: is not a URL"},
		{webhook.Endpoint{URL: "http://" + to.addr}, "Secrets: none given"},
		{webhook.Endpoint{URL: "http://" + to.addr, Secrets: make([]webhook.Secret, 1)}, "Secrets: number 1 is the zero Secret"},
		{withHeader(secrets, to.addr, "Webhook-Signature", "v1,forged"), `Header: name "Webhook-Signature" is reserved`},
		{withHeader(secrets, to.addr, "x-webhook-attempt", "7"), `Header: name "x-webhook-attempt" is reserved`},
		{withHeader(secrets, to.addr, "Host", "elsewhere"), `Header: name "Host" is reserved`},
		{withHeader(secrets, to.addr, "X-A", headerToken+"\r\nX-B: 1"), `Header: value of "X-A" contains the control character '\r'`},
	} {
		d := r.dispatcher(webhook.Static(map[string]webhook.Endpoint{"shop": c.e}), nil)
		r.requireEnd(d, "failed", "webhook: misconfigured: "+c.reason)
	}
	require.Empty(t, to.all())
}

func withHeader(secrets []webhook.Secret, addr, name, value string) webhook.Endpoint {
	return webhook.Endpoint{URL: "http://" + addr, Secrets: secrets, Header: http.Header{name: {value}}}
}

// If a store cannot decode its own endpoint, it returns an error of this package. The delivery ends, because another
// attempt would have the same result.
func TestAStoresBadEndpointFailsAfterOneAttempt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	for _, text := range []string{"", "whsec_", "whsec_c2hvcnQ="} {
		_, err := webhook.ParseSecret(text)
		reason, _ := errors.AsType[*webhook.SecretError](err)
		require.NotNil(t, reason)
		d := r.dispatcher(&shelf{err: err}, nil)
		r.requireEnd(d, "failed", "webhook: misconfigured: Secrets: "+reason.Reason)
	}
}

// If the endpoint is deleted or disabled while the delivery waits, there is no request, and the delivery is cancelled with
// the reason.
func TestGoneAndDisabledEndpointsEndTheDeliveryWithoutARequest(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	to := receive(t, status(500))
	for _, reason := range []error{webhook.ErrNotFound, webhook.ErrDisabled} {
		store := &shelf{endpoint: r.endpoint(to.addr)}
		d := r.dispatcher(store, nil)
		sent := r.send(d)
		require.Equal(t, rebase.StatusPending, r.attempt(d, sent.JobID).Status)
		before := len(to.all())
		store.set(webhook.Endpoint{}, reason)
		job := r.attempt(d, sent.JobID)
		require.Equal(t, rebase.StatusCancelled, job.Status)
		require.Equal(t, reason.Error(), job.LastError)
		require.Len(t, to.all(), before)
	}
}

// An error of the store is temporary, and the attempt is retried.
func TestAFailingStoreIsAnOrdinaryRetry(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	to := receive(t, nil)
	store := &shelf{err: errors.New("the shelf is locked")}
	d := r.dispatcher(store, nil)
	sent := r.send(d)
	job := r.attempt(d, sent.JobID)
	require.Equal(t, rebase.StatusPending, job.Status)
	require.Equal(t, "webhook: store: the shelf is locked", job.LastError)
	require.Equal(t, 1, job.Attempts)
	store.set(webhook.Endpoint{}, harness.PgError("57P01")) // admin_shutdown
	require.Equal(t, 1, r.attempt(d, sent.JobID).Attempts, "an outage of the database uses no attempt")
	store.set(r.endpoint(to.addr), nil)
	require.Equal(t, rebase.StatusSucceeded, r.attempt(d, sent.JobID).Status)
	require.Len(t, to.all(), 1)
}

// A 410 is retried like other failures. With DisableGone, it disables the endpoint, which ends this delivery and all
// waiting ones.
func TestGoneAnswer(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	to := receive(t, status(http.StatusGone))
	store := &shelf{endpoint: r.endpoint(to.addr)}
	d := r.dispatcher(store, nil)
	job := r.attempt(d, r.send(d).JobID)
	require.Equal(t, rebase.StatusPending, job.Status)
	require.Equal(t, "webhook: status 410", job.LastError)
	require.Empty(t, store.disabled)

	d = r.dispatcher(store, &webhook.Options{DisableGone: true})
	waiting := r.send(d)
	_, err := r.pool.Exec(t.Context(), `update rebase.jobs set run_at = now() + interval '1 h' where id = $1`, waiting.JobID)
	require.NoError(t, err)
	r.requireEnd(d, "cancelled", "webhook: status 410: endpoint was disabled")
	require.Equal(t, "status 410", store.disabled)
	job = r.attempt(d, waiting.JobID)
	require.Equal(t, rebase.StatusCancelled, job.Status)
	require.Equal(t, webhook.ErrDisabled.Error(), job.LastError)
	require.Len(t, to.all(), 2)
}

func TestNoOtherAnswerDisablesAnEndpoint(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	codes := []int{http.StatusMovedPermanently, http.StatusForbidden, http.StatusNotFound, http.StatusConflict, http.StatusLengthRequired}
	to := receive(t, func(n int, w http.ResponseWriter) { w.WriteHeader(codes[n-1]) })
	store := &shelf{endpoint: r.endpoint(to.addr)}
	d := r.dispatcher(store, &webhook.Options{DisableGone: true})
	for range codes {
		r.send(d)
	}
	require.Equal(t, len(codes), r.once(d))
	require.Empty(t, store.disabled)
}

// If the store cannot disable endpoints, or fails to, a delivery with a 410 is retried.
func TestGoneAnswerWithAStoreThatCanNotDisable(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	to := receive(t, status(http.StatusGone))
	d := r.to(to.addr, &webhook.Options{DisableGone: true})
	require.Equal(t, rebase.StatusPending, r.attempt(d, r.send(d).JobID).Status)
	d = r.dispatcher(stuckShelf{webhook.Static(map[string]webhook.Endpoint{"shop": r.endpoint(to.addr)})}, &webhook.Options{DisableGone: true})
	job := r.attempt(d, r.send(d).JobID)
	require.Equal(t, rebase.StatusPending, job.Status)
	require.Equal(t, "webhook: store: disable: stuck", job.LastError)
}

// If an endpoint moves while its old address handles a request, a 410 of the old address does not disable it. The current
// endpoint is the one that counts.
func TestGoneAnswerOfAnAddressThatTheEndpointHasLeft(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	s := r.pgStore()
	moved := receive(t, nil)
	left := receive(t, func(_ int, w http.ResponseWriter) {
		if err := s.Put(context.Background(), "shop", r.endpoint(moved.addr)); err != nil {
			t.Error(err)
		}
		w.WriteHeader(http.StatusGone)
	})
	require.NoError(t, s.Put(t.Context(), "shop", r.endpoint(left.addr)))
	d := r.dispatcher(s, &webhook.Options{DisableGone: true})
	sent := r.send(d)
	job := r.attempt(d, sent.JobID)
	require.Equal(t, rebase.StatusPending, job.Status)
	require.Equal(t, "webhook: status 410", job.LastError)
	require.Equal(t, rebase.StatusSucceeded, r.attempt(d, sent.JobID).Status)
	require.Len(t, left.all(), 1)
	require.Len(t, moved.all(), 1)
}

// If the store fails during the check whether the endpoint has moved, the endpoint is not disabled.
func TestGoneAnswerWhileTheStoreFails(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	store := &shelf{}
	to := receive(t, func(_ int, w http.ResponseWriter) {
		store.set(webhook.Endpoint{}, errors.New("away"))
		w.WriteHeader(http.StatusGone)
	})
	store.set(r.endpoint(to.addr), nil)
	d := r.dispatcher(store, &webhook.Options{DisableGone: true})
	job := r.attempt(d, r.send(d).JobID)
	require.Equal(t, rebase.StatusPending, job.Status)
	require.Equal(t, "webhook: store: away", job.LastError)
	require.Empty(t, store.disabled)
}

// Retry-After is a minimum for the delay, and has a maximum itself.
func TestRetryAfterIsAFloor(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	for value, want := range map[string]time.Duration{
		"7200": 2 * time.Hour, "120": time.Hour, "9999999999": webhook.MaxRetryAfter, "-5": time.Hour, "soon": time.Hour,
	} {
		to := receive(t, func(_ int, w http.ResponseWriter) {
			w.Header().Set("Retry-After", value)
			w.WriteHeader(http.StatusServiceUnavailable)
		})
		d := r.to(to.addr, nil) // the default delay of this dispatcher is an hour
		job := r.attempt(d, r.send(d).JobID)
		require.Equal(t, rebase.StatusPending, job.Status)
		latest := want
		if value == "7200" {
			latest += want / 10
		}
		require.WithinRange(t, job.RunAt, job.UpdatedAt.Add(want), job.UpdatedAt.Add(latest), value)
		require.NoError(t, r.q.SetLimits(t.Context(), rebase.Limits{Task: webhook.Task, Lane: "shop"})) // ends the pause
	}
}

// A panic in the hook occurs after the request, and must not cause another one.
func TestAPanicInTheHookDoesNotSendAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	to := receive(t, nil)
	d := r.to(to.addr, &webhook.Options{OnDelivery: func(_ context.Context, a webhook.Attempt) { panic("the hook's") }})
	require.Equal(t, rebase.StatusSucceeded, r.attempt(d, r.send(d).JobID).Status)
	require.Len(t, to.all(), 1)
	require.True(t, strings.Contains(r.said.String(), "OnDelivery panicked"))
}
