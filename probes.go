package rebase

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/worker/outage"
)

// Health checks for orchestrators and alerts. Live reports whether the worker's own loops continue. An unreachable
// database does not change it, because a restart does not help. Ready reports whether the worker can do its work. A
// worker whose slots are all busy is ready. Neither needs a connection, so handlers cannot block the checks.

// errNotRunning is the result before and after Run.
var errNotRunning = errors.New("rebase: worker is not running")

// Live returns an error if the worker is not running, or if its own loop hangs. An unreachable database is not an
// error.
func (w *Worker) Live() error {
	r := w.current()
	if r == nil {
		return errNotRunning
	}
	iterated := r.recorder.LastIteration()
	if d := time.Since(iterated); !iterated.IsZero() && d > w.lease().Iteration() {
		return fmt.Errorf("%w for %s", bridge.ErrStuck, d.Round(time.Second))
	}
	return nil
}

// Ready returns nil while the worker can take jobs and finish them, however busy it is. It returns an error if Live
// does, during a shutdown, and if the database cannot be reached or rejects the worker's statements. It also returns an
// error if at least Concurrency handlers are still running after their timeouts.
func (w *Worker) Ready(ctx context.Context) error {
	r := w.current()
	if r == nil {
		return errNotRunning
	}
	if err := w.Live(); err != nil {
		return err
	}
	// while results cannot be written, no job is claimed
	rejection := cmp.Or(r.connectivity.Results.Rejection(), r.connectivity.Claims.Rejection())
	d := r.dispatcher
	d.Lock()
	defer d.Unlock()
	switch {
	case d.StoppingLocked():
		return errors.New("rebase: worker is shutting down")
	case rejection != nil:
		return fmt.Errorf("rebase: the database refuses the worker: %w", rejection)
	case r.recorder.LastIteration().IsZero():
		return errors.New("rebase: worker is waiting for the database")
	case r.connectivity.Claims.Away() || r.connectivity.Results.Away():
		return errors.New("rebase: the database can't be reached")
	case d.AbandonedLocked() >= d.Concurrency:
		return fmt.Errorf("rebase: %d handlers are still running after their attempts have timed out or lost their lease; there are %d slots",
			d.AbandonedLocked(), d.Concurrency)
	}
	if j := r.claimer.RejectedTaskLocked(); j != nil {
		return fmt.Errorf("rebase: the database rejects the claims of task %q: %s", j.Task, j.Error)
	}
	return nil
}

func (w *Worker) current() *run {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.run
}

// Health returns a handler for liveness and readiness probes. It calls Live if the last element of the path is live,
// livez or liveness, and Ready for all other paths. It responds with 200 and "ok", or with 503 and the reason.
func (w *Worker) Health() http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		var err error
		if bridge.AsksLiveness(r.URL.Path) {
			err = w.Live()
		} else {
			ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
			defer cancel()
			err = w.Ready(ctx)
		}
		rw.Header().Set("Content-Type", "text/plain; charset=utf-8")
		text := "ok"
		if err != nil {
			rw.WriteHeader(http.StatusServiceUnavailable)
			text = err.Error()
		}
		_, _ = rw.Write([]byte(text + "\n")) // the client may have gone
	})
}

// watchPool reports a stuck pool in the log and in the worker's row, until ctx ends. Package outage has the rule.
func (r *run) watchPool(ctx context.Context) {
	watch := outage.PoolWatch{Pool: r.w.q.pool.Pool}
	for ctx.Err() == nil {
		if watch.Stuck(ctx) && r.isNews(outage.StuckPool) {
			r.log.Warn("rebase: the pool is stuck: all its connections are in use, and none was released for 30 s; "+
				"look for a query on the pool inside StepTx or another transaction, or for a missing Close, Rollback or Release",
				"runbook", "The pool is stuck", "max_conns", watch.Pool.Stat().MaxConns(), "worker", r.id)
		}
		r.recorder.SetStuckPool(watch.StaysStuck())
		loop.Sleep(outage.PoolInterval, ctx.Done())
	}
}
