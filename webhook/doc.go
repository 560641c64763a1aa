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
// The [guide] also covers secrets, dead endpoints and grants.
//
// # Guarantees
//
//  1. A delivery exists if and only if its transaction commits. It arrives at least once, or its job ends with the
//     reason in LastError. The job contains the endpoint's id, the event and the body, but never a URL, a header or a
//     secret.
//  2. Every attempt sends the same id and the same bytes, even after crashes and redeliveries. X-Webhook-Attempt
//     increases.
//  3. A delivery has one signature for each secret of its endpoint, newest first. Each attempt uses the endpoint and
//     the secrets that the store returns at that time.
//  4. A [Verifier] checks the signatures against the raw bytes of the body, in constant time. It can have any number of
//     secrets, and checks at most ten signatures of a request. It rejects a timestamp that is too old or too new.
//  5. The client of [NewClient] connects only to public addresses. It checks the address that the socket will use, so
//     DNS rebinding has no effect.
//  6. That client follows no redirects and uses no proxy. It has one deadline for the whole request, and reads at most
//     64 KiB of headers and 64 KiB of body. If you use your own client, the dispatcher still enforces the deadline and
//     the limit on the body.
//  7. An endpoint gets at most EndpointConcurrency deliveries at the same time, from all processes together. A dead
//     endpoint cannot block the connections to other endpoints at the same host, unless you set MaxConnsPerHost. A slow
//     request moves to the background after a fortieth of the Timeout, and frees its slot in the worker. A worker keeps
//     at most 32 MiB of payloads for such requests. When that limit is reached, slow requests keep their slots.
//  8. A [Secret] always prints as ***. A [DeliveryError] consists of fixed phrases, so it never contains a path, a
//     query, a header or a body. The only exception is the start of the response, if you set [Options].ResponseBytes.
//
// [guide]: https://github.com/rebasejobs/rebase/blob/main/docs/guides/webhooks.md
package webhook
