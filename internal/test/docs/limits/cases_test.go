package limits_test

// The inputs for the rows of the table. A very large input consists of shared parts, so that a process with little
// memory can hold it.

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func text(n int) string { return strings.Repeat("x", n) }

// jsonText returns a string whose JSON has n bytes.
func jsonText(n int) string { return text(n - len(`""`)) }

func times[T any](n int, v T) []T { return slices.Repeat([]T{v}, n) }

// part is the size of a shared part.
const part = 512 << 10

// parts returns the number of parts that have at least n bytes.
func parts(n int) int { return (n + part - 1) / part }

func parent(children ...rebase.Item) rebase.Item {
	return rebase.Item{Task: "t", Options: &rebase.EnqueueOptions{Children: children}}
}

func ways(tries ...func(n int) error) (all []way) {
	for _, try := range tries {
		all = append(all, way{try: try})
	}
	return all
}

func (r *rig) refusals() map[string][]way {
	type options = rebase.EnqueueOptions
	return map[string][]way{
		"payload": ways(
			func(n int) error { return r.payload(struct{ A string }{jsonText(n - len(`{"A":}`))}) },
			func(n int) error { return r.payload(json.RawMessage(`"` + jsonText(n) + `"`)) },
			func(n int) error { return r.enqueue(parent(rebase.Item{Task: "t", Payload: jsonText(n)})) },
			func(n int) error { return r.publish("t", jsonText(n), "") },
			func(n int) error {
				id, edit := r.committedJob(), rebase.Edit{Payload: jsonText(n)}
				return r.measure(func() error { return r.q.Edit(r.ctx, id, edit) })
			},
		),
		"payload, however large MaxPayload is": {{costly: true, try: func(n int) error {
			q, v := rebase.New(r.pool, &rebase.Options{MaxPayload: -1}), times(parts(n), text(part))
			return r.measure(func() error { return errorOf(q.EnqueueTx(r.ctx, r.tx, "t", v, nil)) })
		}}},
		"nesting of a payload": {
			{budget: fewBytes, try: func(n int) error { // the error has the path
				return r.payload(json.RawMessage(strings.Repeat("[", n) + strings.Repeat("]", n)))
			}},
			{try: func(n int) error {
				var v any
				for range n {
					v = []any{v}
				}
				return r.payload(v)
			}},
		},
		"digits before the decimal point": ways(func(n int) error {
			q, v := rebase.New(r.pool, &rebase.Options{MaxPayload: -1}), json.RawMessage(strings.Repeat("1", n))
			return r.measure(func() error { return errorOf(q.EnqueueTx(r.ctx, r.tx, "t", v, nil)) })
		}),
		"digits after the decimal point": ways(func(n int) error { return r.payload(json.RawMessage("0." + strings.Repeat("1", n))) }),

		"name of a task":  ways(func(n int) error { return r.enqueue(rebase.Item{Task: text(n)}) }),
		"name of a topic": ways(func(n int) error { return r.publish(text(n), nil, "k") }),
		"Lane":            ways(func(n int) error { return r.options(options{Lane: text(n)}) }),
		"Sequence":        ways(func(n int) error { return r.options(options{Sequence: text(n)}) }),
		"IdempotencyKey": ways(
			func(n int) error { return r.options(options{IdempotencyKey: text(n)}) },
			func(n int) error { return r.publish("t", nil, text(n-len("t:"))) },
			func(n int) error { return r.sendAll(webhook.Delivery{Endpoint: "e", Key: text(n - len("1:e:"))}) },
		),
		"Meta": ways(func(n int) error { return r.options(options{Meta: map[string]string{"k": text(n - 1)}}) }),
		"After": ways(func(n int) error {
			jobs, err := r.q.EnqueueManyTx(r.ctx, r.tx, times(n, rebase.Item{Task: "t"}))
			require.NoError(r.t, err)
			var ids []int64
			for _, job := range jobs {
				ids = append(ids, job.ID)
			}
			return r.options(options{After: slices.Repeat(ids, 20)})
		}),
		"MaxAttempts": ways(func(n int) error { return r.options(options{MaxAttempts: n}) }),
		"levels of Children": ways(func(n int) error {
			item := parent()
			for range n {
				item = parent(item)
			}
			return r.enqueue(item)
		}),
		"descendants in one call": {{costly: true, try: func(n int) error {
			thousands := times(n/1000, parent(times(1000, parent())...))
			return r.enqueue(append(thousands, parent(times(n%1000, parent())...))...)
		}}},
		"all jobs or deliveries of one call": {
			{costly: true, try: func(n int) error { return r.enqueue(times(parts(n), rebase.Item{Task: "t", Payload: text(part)})...) }},
			{costly: true, try: func(n int) error {
				return r.enqueue(parent(times(parts(n), rebase.Item{Task: "t", Payload: text(part)})...))
			}},
			{costly: true, try: func(n int) error {
				return r.sendAll(times(parts(n), webhook.Delivery{Endpoint: "e", Key: text(part)})...)
			}},
			{costly: true, budget: 16 << 20, try: func(n int) error { // the store lists 10,000 endpoints
				return r.broadcast(parts(n), webhook.Delivery{Event: "e", Body: make([]byte, part*3/4)})
			}},
		},

		"result": ways(func(n int) error {
			v := jsonText(n)
			return r.inHandler(func(_ context.Context, job *rebase.Job) error { return job.SetResult(v) })
		}),
		"checkpoint": ways(func(n int) error {
			v := jsonText(n)
			return r.inHandler(func(ctx context.Context, job *rebase.Job) error { return job.Save(ctx, v) })
		}),
		"name of a step, a wait or a signal": ways(
			func(n int) error { return r.inHandler(step(text(n), "")) },
			func(n int) error { return r.signal(r.newJob(), text(n), nil) },
		),
		"name of a child": ways(func(n int) error {
			name := text(n)
			return r.inHandler(func(ctx context.Context, job *rebase.Job) error {
				return errorOf(rebase.Workflow[any, any]("child").Start(ctx, job, name, nil, nil))
			})
		}),
		"name of a patch": ways(func(n int) error {
			name := text(n)
			return r.inHandler(func(ctx context.Context, job *rebase.Job) error { return errorOf(job.Patched(ctx, name)) })
		}),
		"cases of a Select": ways(func(n int) error {
			cases := times[rebase.Case](n, rebase.Signal[any]("s"))
			return r.inHandler(func(ctx context.Context, job *rebase.Job) error {
				return errorOf(job.Select(ctx, "first", -1, cases...))
			})
		}),
		"value of a step":              ways(func(n int) error { return r.inHandler(step("s", jsonText(n))) }),
		"steps and waits of a job":     ways(func(n int) error { return r.steps(n, 995, "") }),
		"values of all steps of a job": ways(func(n int) error { return r.steps(parts(n), 127, jsonText(part)) }),
		"value of a signal": {
			{try: func(n int) error { return r.signal(r.newJob(), "s", jsonText(n)) }},
			{overhead: 4, try: func(n int) error { return r.signal(r.newJob(), "s", make([]byte, n*3/4)) }},
		},
		"signals that a job has not received": ways(func(n int) error {
			pgtest.InCheck(r.t)
			id := r.newJob()
			for range n - 1 {
				if rebase.Signal[any]("s").SendTx(r.ctx, r.q, r.tx, id, nil) != nil {
					break
				}
			}
			return r.signal(id, "s", nil)
		}),

		"id of a schedule":  ways(func(n int) error { return r.schedule(text(n), "* * * * *") }),
		"cron expression":   ways(func(n int) error { return r.schedule("s", "*"+strings.Repeat(" ", n-8)+"* * * *") }),
		"Limits.Slots":      ways(func(n int) error { return r.limits(rebase.Limits{Slots: n}) }),
		"Limits.Rate.Jobs":  ways(func(n int) error { return r.limits(rebase.Limits{Rate: rebase.Rate{Jobs: n}}) }),
		"Limits.Rate.Burst": ways(func(n int) error { return r.limits(rebase.Limits{Rate: rebase.Rate{Jobs: 1, Burst: n}}) }),
		"Limits.Reason":     ways(func(n int) error { return r.limits(rebase.Limits{Slots: 1, Reason: text(n)}) }),
		"Filter.ErrorContains": ways(func(n int) error {
			f := rebase.Filter{ErrorContains: text(n)}
			return r.measure(func() error {
				for _, err := range r.q.Jobs(r.ctx, f) {
					if err != nil {
						return err
					}
				}
				return nil
			})
		}),
		"name of a worker in Reclaim": ways(func(n int) error {
			name := text(n)
			err := r.measure(func() error { return errorOf(r.q.Reclaim(r.ctx, name)) })
			if errors.Is(err, rebase.ErrNotFound) { // the name was accepted
				return nil
			}
			return err
		}),

		"body of a webhook": {{overhead: 100, named: "1048576", try: func(n int) error {
			return r.broadcast(2, webhook.Delivery{Event: "e", Body: make([]byte, n)})
		}}},
		"name of a webhook's event in Publish": ways(func(n int) error { return r.broadcast(1, webhook.Delivery{Event: text(n)}) }),

		"id of an endpoint": ways(func(n int) error { return r.put(text(n), webhook.Endpoint{}) }),
		"URL of an endpoint": ways(func(n int) error {
			e := complete(webhook.Endpoint{URL: site + text(n-len(site))})
			require.NoError(r.t, e.Validate(), "an endpoint that is already stored keeps working")
			return r.put("e", e)
		}),
		"headers of an endpoint": ways(func(n int) error {
			return r.put("e", webhook.Endpoint{Header: http.Header{"A": {text(n - 3)}, "B": {"b"}}})
		}),
		"events of an endpoint":  ways(func(n int) error { return r.put("e", webhook.Endpoint{Events: times(n, "e")}) }),
		"secrets of an endpoint": ways(func(n int) error { return r.put("e", webhook.Endpoint{Secrets: times(n, secret)}) }),
		"secret": ways(func(n int) error {
			encoded := "whsec_" + base64.StdEncoding.EncodeToString([]byte(text(n)))
			return r.measure(func() error { return errorOf(webhook.ParseSecret(encoded)) })
		}),
		"id in webhook.Sign": ways(func(n int) error {
			id := text(n)
			return r.measure(func() error { return webhook.Sign(http.Header{}, id, time.Now(), nil, secret) })
		}),
		"body of a received webhook": {{budget: 6 << 20, try: func(n int) error { // a stream is read up to the limit
			body := make([]byte, n)
			request := httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(body))
			require.NoError(r.t, webhook.Sign(request.Header, "id", time.Now(), body, secret))
			v := webhook.Verifier{Secrets: []webhook.Secret{secret}}
			return r.measure(func() error { return errorOf(v.VerifyRequest(request)) })
		}}},

		"WorkerOptions.Concurrency": ways(func(n int) error { return r.worker(rebase.WorkerOptions{Concurrency: n}, nil) }),
		"WorkerOptions.Name":        ways(func(n int) error { return r.worker(rebase.WorkerOptions{Name: text(n)}, nil) }),
		"TaskOptions.Priority": ways(
			func(n int) error { return r.worker(rebase.WorkerOptions{}, &rebase.TaskOptions{Priority: n}) },
			func(n int) error { return r.worker(rebase.WorkerOptions{}, &rebase.TaskOptions{Priority: -n}) },
		),
		"name of a cluster's node": ways(func(n int) error {
			place := func(context.Context, any) (string, error) { return text(n), nil }
			return r.startup(func() { cluster.New([]*cluster.Node{{Name: text(n), Pool: r.pool}}, place).Close() })
		}),
		"Options.Schema": {{costly: true, try: func(n int) error {
			q := rebase.New(r.pool, &rebase.Options{Schema: text(n)})
			return r.measure(func() error { return errorOf(q.EnqueueTx(r.ctx, r.tx, "t", nil, nil)) })
		}}},
	}
}

// cuts returns the cases that report how much is kept of an input of size n.
func (r *rig) cuts() map[string]func(n int) int {
	fail := func(id int64, n int) *rebase.Job {
		return r.work(id, func(context.Context, *rebase.Job) error { return errors.New(strings.Repeat("é", n)) }).Job
	}
	return map[string]func(int) int{
		"text of a job's error": func(n int) int { return utf8.RuneCountInString(fail(r.newJob(), n).LastError) },
		"reason of a cancellation": func(n int) int {
			id := r.committedJob()
			require.NoError(r.t, r.q.Cancel(r.ctx, id, text(n)))
			job, err := r.q.Job(r.ctx, id)
			require.NoError(r.t, err)
			return utf8.RuneCountInString(job.LastError)
		},
		"reason of MarkSucceeded": func(n int) int {
			id := r.committedJob()
			require.NoError(r.t, r.q.MarkSucceeded(r.ctx, id, text(n)))
			job, err := r.q.Job(r.ctx, id)
			require.NoError(r.t, err)
			return utf8.RuneCountInString(job.History[0].Error)
		},
		"note of SetProgress": func(n int) int {
			result := r.work(r.newJob(), func(_ context.Context, job *rebase.Job) error {
				job.SetProgress(1, 2, text(n))
				return nil
			})
			return utf8.RuneCountInString(result.Job.Progress.Note)
		},
		"history of a job": func(n int) int {
			pgtest.InCheck(r.t)
			id := r.newJob()
			for range n - 1 {
				fail(id, 1)
			}
			return len(fail(id, 1).History)
		},
		"CatchUpAll": func(n int) int { return int(rebase.CatchUpAll(n)) },
	}
}
