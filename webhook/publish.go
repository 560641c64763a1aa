package webhook

// Publish sends an event to all endpoints that subscribe to it. Faults in the delivery are found before any SQL, so
// that the caller's transaction can continue.

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/webhook/internal/syntax"
)

// Publish sends the delivery to every enabled endpoint whose Events match delivery.Event:
//
//	_, err = dispatcher.Publish(ctx, tx, webhook.Delivery{Event: "order.paid", Body: body})
//
// If tx is nil, Publish uses its own transaction. Each endpoint gets a delivery with its own ID, and the Key applies to
// each endpoint separately. The results are in the store's order. It is not an error if no endpoint matches.
//
// delivery.Endpoint must be "". Event must have 1 to 255 bytes, without control characters, asterisks or surrounding
// white space. Publish returns a *rebase.PayloadError for an invalid delivery, and an error if the store is not a
// [Lister]. In both cases, it sends nothing, and the transaction stays usable.
func (d *Dispatcher) Publish(ctx context.Context, tx pgx.Tx, delivery Delivery) ([]Sent, error) {
	// Each endpoint gets a copy of the body, and the call needs about nine times the size of these copies in memory.
	store, ok := d.store.(Lister)
	if !ok {
		return nil, fmt.Errorf("webhook: publish: the store %T is not a Lister: it needs the method Endpoints", d.store)
	}
	if field, reason := delivery.unpublishable(); reason != "" {
		return nil, &rebase.PayloadError{Task: Task, Field: field, Reason: reason}
	}
	var deliveries []Delivery
	sent := map[string]bool{}
	for endpoint, err := range store.Endpoints(ctx, tx, delivery.Event) {
		if err != nil {
			return nil, fmt.Errorf("webhook: publish: %w", err)
		}
		if sent[endpoint.ID] || endpoint.Disabled != "" { // a Lister of the caller may return both
			continue
		}
		sent[endpoint.ID] = true
		delivery.Endpoint = endpoint.ID
		deliveries = append(deliveries, delivery)
	}
	return d.SendAll(ctx, tx, deliveries)
}

// unpublishable returns the invalid field of a delivery for Publish and the reason, or empty strings.
func (v *Delivery) unpublishable() (field, reason string) {
	if v.Endpoint != "" {
		return "endpoint", syntax.Quote(v.Endpoint) + " is set, but Publish finds the endpoints by the event"
	}
	if reason := syntax.BadEvent(v.Event); reason != "" {
		return "event", syntax.Quote(v.Event) + " " + reason
	}
	addressed := *v
	addressed.Endpoint = "*" // fault requires one
	return addressed.fault()
}
