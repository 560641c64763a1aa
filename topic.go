package rebase

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/insert"
)

// A Topic combines the name of an event with the type of its payload. Publishing inserts one job for each task that
// subscribes.

// Failed returns the topic of the task's dead letters: "failed:" and the task's name. When a job fails permanently,
// each subscribed task gets a job with the same payload, lane and Meta. Its IdempotencyKey contains the topic, the id
// of the failed job and the number of its runs, for example "failed:charge:17:3". The transaction that records the
// failure also creates these jobs, so none is lost. During a rolling deploy, workers of a version without topics record
// failures without creating such jobs.
//
// [Job].Source is the id of the failed job, which retention keeps until the subscribers have succeeded. The job of a
// subscriber can also fail and be published. Such a chain ends after ten events, with a log message.
func (t Task[T]) Failed() Topic[T] { return Topic[T](insert.FailedTopic + string(t)) }

// Cancelled returns the topic of the task's cancellations: "cancelled:" and the task's name. The transaction that
// cancels a job also creates a job for each subscribed task, as described at [Task.Failed]. This applies to every way
// of cancelling, including SQL, After and a handler's ErrCancelled. Delete publishes nothing.
//
// The subscriber can read the steps of the cancelled job with [StoredStep] and [Job].Source. The cancelled handler may
// still be inside a [Step], whose value is then not stored, so undo an effect by its idempotency key. A Retry of the
// cancelled job skips its stored steps, even if they were undone, so its last step must check your own data.
func (t Task[T]) Cancelled() Topic[T] { return Topic[T](insert.CancelledTopic + string(t)) }

func isCancelledTopic(topic string) bool {
	return strings.HasPrefix(topic, insert.CancelledTopic) && topic != insert.CancelledTopic
}

// checkedName returns the part of a topic that must be a valid name. The prefix before the name of a task does not
// count.
func checkedName(topic string) string {
	if isCancelledTopic(topic) {
		return strings.TrimPrefix(topic, insert.CancelledTopic)
	}
	return strings.TrimPrefix(topic, insert.FailedTopic)
}

// A Topic is the name of a kind of event, with the type of its payload:
//
//	const OrderPaid rebase.Topic[Order] = "order.paid"
//
// For each event, each subscribed task gets a job of its own. The name has 1 to 255 bytes and no control characters.
type Topic[T any] string

// PublishTx creates a job for each subscribed task, with one statement in the caller's transaction, and returns the
// number of jobs. If no task subscribes to the topic, it returns 0 and no error.
//
// The options apply to each job. With an IdempotencyKey, there is one unfinished job for each subscribed task, and a
// further event of the topic with the key creates no second one. The IdempotencyKey of these jobs is the topic, a colon
// and the event's key, so the topic "a" with the key "b:c" collides with the topic "a:b" with the key "c". An event
// cannot have the options Replace, Debounce, UniqueFor, Children and Parent.
//
// With a Sequence, each subscribed task receives the events of that sequence in order, also those of different topics.
// The Sequence of its jobs is the task's name, a colon and the event's Sequence, so a subscriber that fails stops no
// other. With AnyOutcome, a subscriber also receives the event if an earlier one has become a dead letter.
//
// In REPEATABLE READ and SERIALIZABLE, only the subscriptions in the transaction's snapshot get a job.
//
// If the event cannot be stored, PublishTx returns a *PayloadError, and the transaction remains usable.
func (t Topic[T]) PublishTx(ctx context.Context, q *Queue, tx pgx.Tx, payload T, opts *EnqueueOptions) (int, error) {
	return q.publish(ctx, tx, string(t), payload, opts)
}

// Subscribe subscribes a task to the topic. Register the task's handler with Task.Handle, in this process or in another
// one.
//
// Subscribe does no I/O. Run writes the subscription when it has reached the database. From then on, events wait as
// jobs, even while no worker serves the task. The subscription remains until [Queue.Unsubscribe] is called. Subscribe
// panics if a name is invalid, if the topic is the task's own [Task.Failed], or if Run has begun.
func (t Topic[T]) Subscribe(w *Worker, task Task[T]) { w.subscribe(string(t), string(task)) }

func (q *Queue) publish(ctx context.Context, tx pgx.Tx, topic string, payload any, opts *EnqueueOptions) (_ int, err error) {
	defer func() {
		if e, ok := errors.AsType[*PayloadError](err); ok {
			e.call = "publish"
			if e.Field == "task" {
				e.Field = "topic"
			}
		}
	}()
	event, err := q.encodeEvent(topic, payload, opts)
	if err != nil {
		return 0, err
	}
	own := q.pool.Join(tx)
	if err := q.checkTables(ctx, own, event, true); err != nil {
		return 0, err
	}
	if r := q.underTest(ctx); r != nil {
		if err := r.subscribeTx(ctx, own, topic); err != nil {
			return 0, fmt.Errorf("rebase: publish: %w", err)
		}
	}
	if err := q.anchor(ctx, own); err != nil {
		return 0, fmt.Errorf("rebase: publish: %w", err)
	}
	event[0].Task = topic
	jobs, err := insert.Publish(ctx, own, event[0], int32(q.notify))
	if err != nil {
		return 0, q.enqueueError([]Item{{Task: topic}}, err)
	}
	return len(q.uncommitted(jobs)), nil
}

func (q *Queue) encodeEvent(topic string, data any, opts *EnqueueOptions) ([]*insert.Job, error) {
	const reason = "an event cannot have this option"
	if opts != nil && len(opts.Children) > 0 {
		return nil, &PayloadError{Task: payload.Storable(topic, 100), Field: "children", Reason: reason}
	}
	if opts != nil && opts.Parent != 0 {
		return nil, &PayloadError{Task: payload.Storable(topic, 100), Field: "parent", Reason: reason}
	}
	hasKey := opts != nil && opts.IdempotencyKey != ""
	if hasKey && max(len(topic), len(opts.IdempotencyKey)) <= insert.MaxKey { // encode rejects longer ones without a copy
		own := *opts
		own.IdempotencyKey = topic + ":" + opts.IdempotencyKey
		opts = &own
	}
	return q.encode([]Item{{checkedName(topic), data, opts}}, reason)
}

func (w *Worker) subscribe(topic, task string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range []string{checkedName(topic), task} {
		if reason := payload.CheckTask(name); reason != "" {
			panic(fmt.Sprintf("rebase: Subscribe: topic %q, task %q: %s", topic, task, reason))
		}
	}
	if topic == insert.FailedTopic+task {
		panic(fmt.Sprintf("rebase: Subscribe: task %q cannot subscribe to its own dead letters: a job that always fails would create new jobs indefinitely", task))
	}
	if w.started {
		panic(fmt.Sprintf("rebase: Subscribe: topic %q: Run has begun; subscribe before it", topic))
	}
	w.topics = append(w.topics, topic)
	w.subscribers = append(w.subscribers, task)
}

const unsubscribeSQL = `delete from rebase.subscriptions where topic = $1 and task = $2 returning task`

// Unsubscribe ends a subscription. Jobs that exist already are not deleted. A worker whose code declares the
// subscription writes it again when it starts. Unsubscribe returns ErrNotFound if the subscription does not exist.
func (q *Queue) Unsubscribe(ctx context.Context, topic, task string) error {
	for field, name := range map[string]string{"topic": checkedName(topic), "task": task} {
		if reason := payload.CheckTask(name); reason != "" {
			return &PayloadError{Task: payload.Storable(task, 100), Field: field, Reason: reason, call: "unsubscribe"}
		}
	}
	found := ""
	err := q.pool.Round(ctx, pg.Statement{SQL: unsubscribeSQL, Args: []any{topic, task}, Rows: pg.Scan(&found)})
	if err == nil && found == "" {
		err = ErrNotFound
	}
	if err != nil {
		return fmt.Errorf("rebase: unsubscribe task %q from topic %q: %w", payload.Storable(task, 100), payload.Storable(topic, 100), q.unmigrated(err))
	}
	return nil
}
