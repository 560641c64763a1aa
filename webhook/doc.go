// Package webhook sends signed events to your customers' HTTP endpoints, and verifies the webhooks that you receive.
// Signatures follow the Standard Webhooks scheme.
//
// # Sending
//
//	store := webhook.NewPGStore(pool, sealer) // or Static, or your own Store
//	dispatcher := webhook.New(queue, store, nil)
//	dispatcher.Register(worker)
//	…
//	_, err = dispatcher.Send(ctx, tx, webhook.Delivery{Endpoint: "crm", Event: "order.paid", Body: body})
//
// [Dispatcher.Publish] sends an event to all endpoints that subscribe to it.
//
// A delivery is a job, so it exists only if your transaction commits. By default, it has eight attempts in three days.
// It is cancelled if its endpoint does not exist or is disabled.
//
// A customer's URL may lead into your own network. The default client therefore connects only to public addresses, and
// follows no redirects. A blocked address, a redirect or an invalid endpoint fails the delivery without a retry.
//
// # Receiving
//
//	v := &webhook.Verifier{Secrets: []webhook.Secret{secret}}
//	mux.Handle("POST /hooks", v.Middleware(handler))
//
// Deliveries can arrive in any order, and more than once. The handler must ignore the ids that it has already handled;
// [FromContext] returns the id.
//
// docs/guides/webhooks.md is the guide. docs/reference/webhooks.md has the numbered guarantees, and shows how to send
// without a queue.
package webhook
