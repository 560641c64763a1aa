package systems

// Clients whose payloads have a realistic shape. Each system encodes the same values, and decodes them in its own way. The
// queues for Node.js get the values as JSON, and keep them as objects.

import (
	"context"
	"encoding/json"

	"github.com/riverqueue/river"
	"github.com/vgarvardt/gue/v5"

	"github.com/rebasejobs/rebase"
)

// A Shape is a kind of payload.
type Shape struct {
	Name string
	// Use returns a client whose Insert and Work use this shape. It shares the connections of c, which must be one of
	// BulkQueues. Its Insert uses only the size of a Batch.
	Use func(ctx context.Context, c Client) (Client, error)
}

// shapedArgs is the payload of a shape.
type shapedArgs[T any] struct {
	Body T `json:"body"`
}

// Kind implements River's interface for payloads.
func (shapedArgs[T]) Kind() string { return task }

// samples are made before a measurement, and the jobs use them in turn.
type samples[T any] []shapedArgs[T]

func (s samples[T]) at(i int) shapedArgs[T] { return s[i%len(s)] }

func newShape[T any](name string, sample func(*writer) T) Shape {
	return Shape{Name: name, Use: func(ctx context.Context, c Client) (Client, error) {
		w := newWriter()
		s := make(samples[T], 100)
		for i := range s {
			s[i].Body = sample(w)
		}
		switch c := c.(type) {
		case *rebaseClient:
			return shapedRebase[T]{c, s}, nil
		case *riverClient:
			return shapedRiver[T]{c, s}, nil
		case *gueClient:
			return shapedGue[T]{c, s}, nil
		case *remoteClient:
			_, err := c.do(ctx, map[string]any{"cmd": "use", "payloads": s})
			return c, err
		}
		return nil, ErrUnsupported
	}}
}

type shapedRebase[T any] struct {
	*rebaseClient
	samples samples[T]
}

func (c shapedRebase[T]) Insert(ctx context.Context, b Batch) error {
	items := make([]rebase.Item, b.N)
	for i := range items {
		items[i] = rebase.Item{Task: task, Payload: c.samples.at(i)}
	}
	_, err := c.queue.EnqueueMany(ctx, items)
	return err
}

func (c shapedRebase[T]) Work(ctx context.Context, what Worker, h Handler) (func() error, error) {
	w := rebase.NewWorker(c.queue, &rebase.WorkerOptions{Concurrency: what.Slots})
	rebase.Handle(w, task, func(context.Context, *rebase.Job, shapedArgs[T]) error {
		h(0)
		return nil
	}, nil)
	return startRebase(ctx, w), nil
}

type shapedRiver[T any] struct {
	*riverClient
	samples samples[T]
}

func (c shapedRiver[T]) Insert(ctx context.Context, b Batch) error {
	params := make([]river.InsertManyParams, b.N)
	for i := range params {
		params[i].Args = c.samples.at(i)
	}
	_, err := c.inserter.InsertManyFast(ctx, params)
	return err
}

func (c shapedRiver[T]) Work(ctx context.Context, what Worker, h Handler) (func() error, error) {
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(context.Context, *river.Job[shapedArgs[T]]) error {
		h(0)
		return nil
	}))
	return c.start(ctx, what, workers)
}

type shapedGue[T any] struct {
	*gueClient
	samples samples[T]
}

func (c shapedGue[T]) Insert(ctx context.Context, b Batch) error {
	jobs := make([]*gue.Job, b.N)
	for i := range jobs {
		payload, err := json.Marshal(c.samples.at(i))
		if err != nil {
			return err
		}
		jobs[i] = &gue.Job{Queue: gueQueue, Type: task, Args: payload}
	}
	return c.queue.EnqueueBatch(ctx, jobs)
}

func (c shapedGue[T]) Work(ctx context.Context, what Worker, h Handler) (func() error, error) {
	return c.start(ctx, what, func(_ context.Context, job *gue.Job) error {
		if err := json.Unmarshal(job.Args, new(shapedArgs[T])); err != nil {
			return err
		}
		h(0)
		return nil
	})
}
