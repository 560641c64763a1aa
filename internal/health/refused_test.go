package health_test

import (
	"context"
	"errors"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/webhook"
)

// refused runs ten agents three times, with eight minutes between the runs. Each run does its work, and is then refused.
func (s *scene) refused(lanes bool, do rebase.Handler) {
	for i := range 10 {
		opts := new(rebase.EnqueueOptions)
		if lanes {
			opts.Lane = harness.Itoa(int64(i))
		}
		s.Enqueue("agent", opts)
	}
	for round := range 3 {
		if round > 0 {
			s.later("8 min")
			s.Exec(`update rebase.limits set held_until = now()`)
		}
		begun, refuse := make(chan error, 10), make(chan struct{})
		w := s.Worker(&rebase.WorkerOptions{Concurrency: 10})
		w.Register("agent", func(ctx context.Context, job *rebase.Job) error {
			begun <- do(ctx, job)
			<-refuse
			return rebase.RateLimited(50*time.Second, errors.New("status 429"))
		}, nil)
		running := s.Start(w)
		for range 10 {
			s.must(harness.Await(s.t, begun))
		}
		close(refuse)
		s.must(running.Stop())
	}
	s.idle("agent")
}

func TestStoredProgressEndsASeriesOfRefusals(t *testing.T) {
	t.Parallel()
	for name, w := range map[string]work{"steps": storesAStep, "checkpoints": saves} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			s.refused(false, w.do)
			report := s.verdict()
			require.NotEqual(t, health.Act, report.Level, "during the third hold: %+v", report.Findings)

			s.Exec(`update rebase.limits set held_until = now()`)
			advanced := make(chan error, 10)
			s.serve(10, "agent", func(ctx context.Context, job *rebase.Job) error {
				advanced <- w.do(ctx, job)
				return harness.UntilDone(ctx, job)
			}, nil)
			for range 10 {
				s.must(harness.Await(t, advanced))
			}
			report = s.verdict()
			require.Equal(t, health.OK, report.Level, "%+v", report.Findings)
		})
	}
}

func TestJobsThatAreOnlyRefusedPageAndTheAdviceNamesTheHold(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lanes bool
		work  work
		held  string
	}{"the task": {false, reportsTheSame, "its jobs"}, "lanes": {true, savesTheSame, "10 lanes"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			s.refused(c.lanes, c.work.do)
			report := s.verdict()
			require.Equal(t, health.Act, report.Level)
			f := report.Findings[0]
			require.Contains(t, f.Sentence, "status 429")
			require.Contains(t, f.Sentence, "RateLimited has put "+c.held+" on hold")
			require.NotContains(t, f.Next, "pause")
			require.Empty(t, f.Action)
			require.Contains(t, s.Job(f.Job).LastError, "status 429", "the command shows a refused job")
		})
	}
}

// timesOut lets all requests time out, except those to the host "good".
type timesOut struct{}

func (timesOut) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Host == "good" {
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody, Request: req}, nil
	}
	return nil, os.ErrDeadlineExceeded
}

func TestSilentEndpointsPageOnlyIfNoDeliverySucceeds(t *testing.T) {
	t.Parallel()
	for want, ids := range map[health.Level][]string{health.Watch: {"a", "b", "good"}, health.Act: {"a", "b"}} {
		t.Run(string(want), func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			endpoints := map[string]webhook.Endpoint{}
			for _, id := range ids {
				endpoints[id] = webhook.Endpoint{URL: "http://" + id, Secrets: []webhook.Secret{webhook.NewSecret()}, Events: []string{"order.*"}}
			}
			hooks := webhook.New(s.Q, webhook.Static(endpoints), &webhook.Options{Client: &http.Client{Transport: timesOut{}}})
			for round := range 5 {
				if round > 0 {
					s.later("5 min")
					s.Exec(`update rebase.limits set held_until = now()`)
				}
				for range 20 {
					_, err := hooks.Publish(s.ctx, nil, webhook.Delivery{Event: "order.paid", Body: []byte(`{}`)})
					s.must(err)
				}
				w := s.Worker(&rebase.WorkerOptions{Concurrency: 1}) // only a full worker puts an endpoint on hold
				hooks.Register(w)
				_, err := w.RunOnce(s.ctx)
				s.must(err)
			}
			s.idle(webhook.Task)
			report := s.verdict()
			require.Equal(t, want, report.Level, "%+v", report.Findings)
			require.Contains(t, kinds(report), health.KindHold)
			for _, f := range report.Findings {
				if f.Kind == health.KindHold {
					require.Contains(t, f.Sentence, "because the endpoint keeps timing out")
					require.Equal(t, health.RemoveHold, f.Action)
					require.Equal(t, f.Endpoint, s.Job(f.Job).Lane)
				}
			}
		})
	}
}
