package webhook_test

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"

	"github.com/rebasejobs/rebase/webhook"
)

// A signer replaces the header X-Signing-Key by a signature with that key.
type signer struct{ next http.RoundTripper }

func (s signer) RoundTrip(req *http.Request) (*http.Response, error) {
	key := req.Header.Get("X-Signing-Key")
	if key == "" {
		return s.next.RoundTrip(req)
	}
	body, err := io.ReadAll(req.Body)
	_ = req.Body.Close()
	if err != nil {
		return nil, err
	}
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write(body)

	req = req.Clone(req.Context())
	req.Body = io.NopCloser(bytes.NewReader(body))
	req.Header.Del("X-Signing-Key")
	req.Header.Set("X-Signature", hex.EncodeToString(mac.Sum(nil)))
	return s.next.RoundTrip(req)
}

func signingClient(opts *webhook.ClientOptions) *http.Client {
	client := webhook.NewClient(opts)
	client.Transport = signer{client.Transport}
	return client
}

// If your receivers already check another signature, wrap the transport of NewClient. The client still checks
// addresses, and a dispatcher also sends the standard signature.
//
// First deploy signingClient(nil) as Options.Client in all processes. Then store each customer's key as X-Signing-Key
// in Endpoint.Header. A process without the wrapper would send that key to the receiver.
func ExampleNewClient_existingSignature() {
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		fmt.Println(req.Header.Get("X-Signature"))
	}))
	defer receiver.Close()
	local := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")} // only for this example's receiver
	client := signingClient(&webhook.ClientOptions{Allow: local})

	req, err := http.NewRequest(http.MethodPost, receiver.URL, strings.NewReader(`{"order": 7}`))
	if err != nil {
		panic(err)
	}
	req.Header.Set("X-Signing-Key", "key") // a dispatcher takes it from Endpoint.Header
	resp, err := client.Do(req)
	if err != nil {
		panic(err)
	}
	_ = resp.Body.Close()
	// Output:
	// ed64414159f79b2aa013919596359b541764ba79788357a0990c8f8577c6caad
}
