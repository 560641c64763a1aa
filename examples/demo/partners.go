package main

// The shop's partners, which receive webhooks. They run in this process, so nothing leaves the machine.

import (
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/webhook"
)

// newDispatcher returns a dispatcher for the partners at the address.
func newDispatcher(queue *rebase.Queue, address string, logger *slog.Logger) (*webhook.Dispatcher, *http.Client) {
	endpoints := map[string]webhook.Endpoint{}
	for _, id := range []string{"warehouse", "accountant"} {
		endpoints[id] = webhook.Endpoint{URL: "http://" + address + "/partners/" + id, Secrets: []webhook.Secret{webhook.NewSecret()}, Events: []string{"order.*"}}
	}
	// Only for the demo: its partners are on this machine, and it retries soon.
	client := webhook.NewClient(&webhook.ClientOptions{Allow: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}, Logger: logger})
	return webhook.New(queue, webhook.Static(endpoints), &webhook.Options{
		Client: client, Backoff: func(int) time.Duration { return 40 * time.Second }, Logger: logger,
	}), client
}

// partners accepts deliveries. The accountant is down for one minute in three.
func partners(opened time.Time) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.PathValue("id") == "accountant" && time.Since(opened)/time.Minute%3 == 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}
}
