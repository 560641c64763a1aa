package webhook_test

// Attempts of a delivery: all have the same id and bytes, each is signed with the endpoint's current secrets, and
// redeliveries continue the numbering.

import (
	"errors"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func verify(t *testing.T, got received, secret webhook.Secret) error {
	t.Helper()
	v := &webhook.Verifier{Secrets: []webhook.Secret{secret}}
	_, err := v.Verify(got.header, got.body)
	return err
}

// The id and the body are the same in every attempt. Each attempt has its own number and timestamp, and each can be
// verified by itself.
func TestEveryAttemptSendsTheSameIDAndBytesAndIsSignedAnew(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	to := receive(t, func(n int, w http.ResponseWriter) {
		if n < 3 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	d := r.to(to.addr, nil)
	sent := r.send(d)
	for n := 1; n <= 3; n++ {
		if n > 1 { // only the time of the claim counts, so the test changes it and does not wait
			require.Eventually(t, func() bool { return time.Now().Unix() > to.all()[n-2].at.Unix() }, patience, 10*time.Millisecond)
		}
		job := r.attempt(d, sent.JobID)
		require.Equal(t, map[bool]rebase.Status{true: "succeeded", false: "pending"}[n == 3], job.Status)
	}
	all := to.all()
	require.Len(t, all, 3)
	seen := map[string]bool{}
	for i, got := range all {
		require.Equal(t, paid, string(got.body))
		require.Equal(t, sent.ID, got.header.Get(webhook.HeaderDelivery))
		require.Equal(t, sent.ID, got.header.Get(webhook.HeaderID))
		require.Equal(t, strconv.Itoa(i+1), got.header.Get(webhook.HeaderAttempt))
		require.Equal(t, "application/json", got.header.Get("Content-Type"))
		require.Equal(t, "rebase-webhook", got.header.Get("User-Agent"))
		require.Equal(t, headerToken, got.header.Get("X-Token"))
		require.Equal(t, "/hooks/"+pathToken+"?key="+queryToken, got.uri)
		require.NoError(t, verify(t, got, mustParse(t, vectorSecret)))
		seen[got.header.Get(webhook.HeaderTimestamp)] = true
	}
	require.Len(t, seen, 3, "timestamps")
}

// The timestamp is the time of the claim by the database's clock, as in the row. It is not the time of the host's clock,
// which has advanced while the store was busy.
func TestTimestampIsTheDatabasesClock(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	to := receive(t, nil)
	d := r.dispatcher(&slowShelf{shelf{endpoint: r.endpoint(to.addr)}}, nil)
	job := r.attempt(d, r.send(d).JobID)
	require.Equal(t, strconv.FormatInt(job.StartedAt.Unix(), 10), to.all()[0].header.Get(webhook.HeaderTimestamp))
}

// A redelivery is the same delivery, and continues to count its attempts.
func TestRedeliveryKeepsTheIDAndGoesOnCounting(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	to := receive(t, nil)
	d := r.to(to.addr, nil)
	sent := r.send(d)
	require.Equal(t, rebase.StatusSucceeded, r.attempt(d, sent.JobID).Status)
	for range 2 {
		require.NoError(t, d.Redeliver(t.Context(), sent.JobID))
		require.Equal(t, rebase.StatusSucceeded, r.attempt(d, sent.JobID).Status)
	}
	all := to.all()
	require.Len(t, all, 3)
	for i, got := range all {
		require.Equal(t, sent.ID, got.header.Get(webhook.HeaderDelivery))
		require.Equal(t, paid, string(got.body))
		require.Equal(t, strconv.Itoa(i+1), got.header.Get(webhook.HeaderAttempt))
	}
}

func TestRedeliverRefusesWhatIsNoFinishedDelivery(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	d := r.to("127.0.0.1:1", nil)
	waiting := r.send(d)
	_, ok := errors.AsType[*rebase.StateError](d.Redeliver(t.Context(), waiting.JobID))
	require.True(t, ok, "one that waits")
	other, err := r.q.Enqueue(t.Context(), "another", nil, nil)
	require.NoError(t, err)
	require.NoError(t, r.q.Cancel(t.Context(), other.ID, ""))
	require.ErrorIs(t, d.Redeliver(t.Context(), other.ID), rebase.ErrNotFound)
	require.ErrorIs(t, d.Redeliver(t.Context(), 1<<40), rebase.ErrNotFound)
	require.Equal(t, rebase.StatusCancelled, r.job(other.ID).Status)
}

// If an endpoint is changed while a delivery waits, the attempt uses the new endpoint. The row contains only the endpoint's
// id.
func TestAnEditedEndpointIsSentAsItIsNow(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	before, after := receive(t, status(500)), receive(t, nil)
	store := &shelf{endpoint: r.endpoint(before.addr)}
	d := r.dispatcher(store, nil)
	sent := r.send(d)
	require.Equal(t, rebase.StatusPending, r.attempt(d, sent.JobID).Status)
	store.set(r.endpoint(after.addr), nil)
	job := r.attempt(d, sent.JobID)
	require.Equal(t, rebase.StatusSucceeded, job.Status)
	require.Equal(t, webhook.Task, job.Task)
	require.Equal(t, "shop", job.Lane)
	require.Len(t, before.all(), 1)
	require.Len(t, after.all(), 1)
}

// During a rotation, a delivery has both signatures, and later only the new one. This also applies to deliveries that were
// enqueued before the rotation.
func TestRotationHoldsForDeliveriesEnqueuedBefore(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	to := receive(t, status(500))
	e := r.endpoint(to.addr)
	older, newer := e.Secrets[0], webhook.NewSecret()
	store := &shelf{endpoint: e}
	d := r.dispatcher(store, nil)
	sent := r.send(d)
	for _, secrets := range [][]webhook.Secret{{older}, {newer, older}, {newer}} {
		e.Secrets = secrets
		store.set(e, nil)
		r.attempt(d, sent.JobID)
	}
	all := to.all()
	require.Len(t, all, 3)
	for i, want := range []struct{ older, newer bool }{{true, false}, {true, true}, {false, true}} {
		require.Equal(t, want.older, verify(t, all[i], older) == nil, "attempt %d, old secret", i+1)
		require.Equal(t, want.newer, verify(t, all[i], newer) == nil, "attempt %d, new secret", i+1)
	}
}
