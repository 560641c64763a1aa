package webhook_test

// Fuzz tests for third-party input: the headers of a delivery, secrets, and subscriptions.

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/webhook"
)

func FuzzParseSecret(f *testing.F) {
	for _, text := range []string{vectorSecret, "", "whsec_", "whsec_***", secretOf(23), secretOf(64), secretOf(65), vectorSecret + "\n"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := webhook.ParseSecret(text)
		if err != nil {
			e, ok := errors.AsType[*webhook.SecretError](err)
			require.True(t, ok)
			require.NotEmpty(t, e.Reason)
			require.True(t, s.IsZero())
			return
		}
		// A valid text has a canonical form, which means the same key.
		again, err := webhook.ParseSecret(s.Reveal())
		require.NoError(t, err)
		require.True(t, s.Equal(again))
		require.Equal(t, s.Reveal(), again.Reveal())
		require.Len(t, strings.TrimSpace(text), len(s.Reveal()))
	})
}

// FuzzVerifyHeaders compares Verify with Signature: a delivery is accepted if and only if one of its first ten signatures
// is correct.
func FuzzVerifyHeaders(f *testing.F) {
	f.Add(vectorID, vectorTimestamp, vectorSignature, "", []byte(vectorBody))
	f.Add(vectorID, vectorTimestamp, "v1,x v2,y  "+vectorSignature, "v1,", []byte(vectorBody))
	f.Add("a.b", "1e9", "v1", " ", []byte(nil))
	f.Add("", "-1", "", "v1,AAAA", []byte{0})
	f.Add("é", "99999999999999999999", "v1,\x00", "\xff", []byte("x"))
	secret, other := mustParse(f, vectorSecret), mustParse(f, secretOf(24))
	f.Fuzz(func(t *testing.T, id, timestamp, first, second string, body []byte) {
		v := &webhook.Verifier{Secrets: []webhook.Secret{other, secret}, Tolerance: -1}
		h := http.Header{"Webhook-Id": {id}, "Webhook-Timestamp": {timestamp}, "Webhook-Signature": {first, second}}
		got, err := v.Verify(h, body)
		if err != nil {
			_, ok := errors.AsType[*webhook.VerifyError](err)
			require.True(t, ok)
			require.Zero(t, got)
		} else {
			require.Equal(t, id, got.ID)
			require.Contains(t, first+" "+second, "v1,")
		}
		// With a correct signature, the same headers are accepted if Signature accepts their values.
		seconds, parseErr := strconv.ParseInt(timestamp, 10, 64)
		if parseErr != nil || strconv.FormatInt(seconds, 10) != timestamp || seconds > 999999999999 {
			return
		}
		right, signErr := webhook.Signature(id, time.Unix(seconds, 0), body, secret)
		if signErr != nil {
			return
		}
		h["Webhook-Signature"] = []string{right, first, second}
		_, err = v.Verify(h, body)
		require.NoError(t, err)
	})
}

// FuzzEventPatterns compares the list of an event's endpoints with the definition of a match.
func FuzzEventPatterns(f *testing.F) {
	f.Add("order.*", "order.item.added")
	f.Add("order.*", "order")
	f.Add("*", "order.paid")
	f.Add("order .*", "order .paid")
	f.Add("..*", "..")
	f.Add("é.*", "é.\xff")
	f.Fuzz(func(t *testing.T, pattern, event string) {
		e := webhook.Endpoint{URL: "http://a.test", Secrets: []webhook.Secret{webhook.NewSecret()}, Events: []string{pattern}}
		found := false
		for _, err := range webhook.Static(map[string]webhook.Endpoint{"shop": e}).(webhook.Lister).Endpoints(t.Context(), nil, event) {
			if err != nil {
				return // the pattern or the event is invalid
			}
			found = true
		}
		prefix, isPrefix := strings.CutSuffix(pattern, "*")
		want := event == "" || event == pattern || isPrefix && strings.HasPrefix(event, prefix)
		require.Equal(t, want, found)
	})
}
