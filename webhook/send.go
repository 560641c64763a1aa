package webhook

// Enqueues deliveries, and retries finished ones. A fault in a delivery itself is found here, before any SQL. A fault
// in its endpoint is found at each attempt. The delivery's id is created once and is part of the job.

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/insert"
	"github.com/rebasejobs/rebase/webhook/internal/syntax"
)

// A Delivery is an event for one endpoint.
type Delivery struct {
	Endpoint string // the endpoint's id in the store, 1 to 255 bytes
	Event    string // for example "order.paid"; it is stored in the job and passed to OnDelivery, but not sent
	// Body is sent unchanged, byte for byte, in every attempt. The job contains it in base64. The
	// maximum size is therefore three quarters of the queue's MaxPayload: a few bytes less than 768
	// KiB by default.
	Body []byte
	// ContentType is the Content-Type header. If empty, "application/json".
	ContentType string
	// Key makes the delivery idempotent: there is at most one unfinished delivery for each endpoint
	// and key. If empty, there is no such limit.
	Key string
	// Sequence keeps deliveries in order: an endpoint receives those with the same Sequence one at a
	// time, and a later one waits for the retries of an earlier one. A delivery that has failed for
	// good stops its sequence until it is redelivered or deleted. Endpoints do not share sequences. If
	// empty, deliveries can overtake each other.
	Sequence string
	// AnyOutcome sends the delivery even if an earlier one of its Sequence has failed for good. If that
	// one is redelivered later, the endpoint receives it out of order.
	AnyOutcome bool
	// Meta is stored with the job, for example for tracing. It is not sent. It can have up to 16 KiB.
	Meta map[string]string
}

// Sent is the result of sending a [Delivery].
type Sent struct {
	JobID     int64  // for a duplicate, the id of the job that has the key, or 0 if that job is not visible
	ID        string // the delivery's id; "" for a duplicate
	Duplicate bool
}

// payload is the job's payload. The body is a []byte, which JSON encodes in base64, because jsonb would change the
// order of the keys in a body.
type payload struct {
	ID          string `json:"id"`
	Endpoint    string `json:"endpoint"`
	Event       string `json:"event"`
	ContentType string `json:"content_type,omitempty"`
	Body        []byte `json:"body"`
}

// Send enqueues a delivery in the transaction tx. If tx is nil, Send uses its own transaction. For a transaction of
// database/sql, pass rebase.SQL(tx). If the delivery is invalid, Send returns a *rebase.PayloadError before it sends
// any SQL.
func (d *Dispatcher) Send(ctx context.Context, tx pgx.Tx, delivery Delivery) (Sent, error) {
	sent, err := d.SendAll(ctx, tx, []Delivery{delivery})
	if err != nil {
		return Sent{}, err
	}
	return sent[0], nil
}

// SendAll enqueues deliveries with one statement in the transaction tx. If tx is nil, SendAll uses its own transaction.
// The results are in the order of the deliveries. If a delivery is invalid, SendAll enqueues none and returns a
// *rebase.PayloadError for the first invalid one.
func (d *Dispatcher) SendAll(ctx context.Context, tx pgx.Tx, deliveries []Delivery) ([]Sent, error) {
	if err := checkDeliveries(deliveries); err != nil {
		return nil, err
	}
	items, sent := make([]rebase.Item, len(deliveries)), make([]Sent, len(deliveries))
	for i, v := range deliveries {
		sent[i].ID = newDeliveryID()
		items[i] = v.item(sent[i].ID, d.opts.MaxAttempts)
	}
	done, err := d.enqueue(ctx, tx, items)
	if err != nil {
		return nil, err
	}
	for i, e := range done {
		sent[i].JobID = e.ID
		if e.Duplicate {
			sent[i].ID = ""
			sent[i].Duplicate = true
		}
	}
	return sent, nil
}

// checkDeliveries runs before the jobs are built, because each job has a copy of a key that the deliveries may share.
func checkDeliveries(deliveries []Delivery) error {
	size := 0
	for i, v := range deliveries {
		if field, reason := v.fault(); reason != "" {
			return &rebase.PayloadError{Index: i, Task: Task, Field: field, Reason: reason}
		}
		size += len(v.Key) + base64.StdEncoding.EncodedLen(len(v.Body))
		if size > insert.MaxBatch {
			return &rebase.PayloadError{Index: i, Task: Task, Field: "payload", Reason: insert.OverBatch(insert.MaxBatch)}
		}
	}
	return nil
}

// fault returns the invalid field of a delivery and the reason, or empty strings. The queue checks the other fields.
func (v *Delivery) fault() (field, reason string) {
	switch {
	case v.Endpoint == "":
		return "endpoint", "it is empty"
	case strings.ContainsFunc(v.ContentType, syntax.IsControl):
		// net/http would reject it in every attempt, with an error that looks like a network error.
		return "content_type", syntax.Quote(v.ContentType) + " contains a control character"
	}
	return "", ""
}

// own returns a name that only this endpoint can have, because it begins with the length of the endpoint's id.
func (v *Delivery) own(name string) string {
	return fmt.Sprintf("%d:%s:%s", len(v.Endpoint), v.Endpoint, name)
}

// item returns the job of the delivery.
func (v *Delivery) item(id string, maxAttempts int) rebase.Item {
	opts := &rebase.EnqueueOptions{Lane: v.Endpoint, MaxAttempts: maxAttempts, Meta: v.Meta, AnyOutcome: v.AnyOutcome}
	opts.IdempotencyKey = v.Key
	if v.Key != "" && max(len(v.Endpoint), len(v.Key)) <= insert.MaxKey { // the queue rejects longer ones without a copy
		opts.IdempotencyKey = v.own(v.Key)
	}
	if v.Sequence != "" {
		opts.Sequence = v.own(v.Sequence)
		if len(opts.Sequence) > insert.MaxSequence {
			opts.Sequence = fmt.Sprintf("%s:%x", Task, sha256.Sum256([]byte(opts.Sequence)))
		}
	}
	return rebase.Item{Task: Task, Options: opts, Payload: payload{id, v.Endpoint, v.Event, v.ContentType, v.Body}}
}

func (d *Dispatcher) enqueue(ctx context.Context, tx pgx.Tx, items []rebase.Item) (done []rebase.Enqueued, err error) {
	if tx == nil {
		done, err = d.queue.EnqueueMany(ctx, items)
	} else {
		done, err = d.queue.EnqueueManyTx(ctx, tx, items)
	}
	if e, ok := errors.AsType[*rebase.PayloadError](err); ok && e.Field == "lane" {
		e.Field = "endpoint" // callers know the lane as the endpoint
	}
	return done, err
}

// newDeliveryID returns a random id. It contains no dots, because they separate the parts of the signed content.
func newDeliveryID() string { return "msg_" + rand.Text() }

// Redeliver sends a finished delivery again, whether it succeeded or failed. The id and the body stay the same, so a
// receiver that has already handled the delivery can ignore it. X-Webhook-Attempt continues to count, and the delivery
// gets its full number of attempts again. The errors are those of [rebase.Queue.Retry]. If the job is not a delivery,
// Redeliver returns rebase.ErrNotFound.
func (d *Dispatcher) Redeliver(ctx context.Context, jobID int64) error {
	job, err := d.queue.Job(ctx, jobID)
	if err == nil && job.Task != Task {
		err = fmt.Errorf("job %d is not a delivery: %w", jobID, rebase.ErrNotFound)
	}
	if err == nil {
		err = d.queue.Retry(ctx, jobID)
	}
	if err != nil {
		return fmt.Errorf("webhook: redeliver: %w", err)
	}
	return nil
}
