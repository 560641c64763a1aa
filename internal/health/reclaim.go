package health

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// The database cannot distinguish a dead worker from one that is cut off, so an operator decides. The command line and
// the dashboard show the same facts before that decision, and refuse it if a later heartbeat has disproved it.

// ReclaimEffect is the effect of Queue.Reclaim on the jobs.
const ReclaimEffect = "The jobs run again as after a crash, so a job in its last attempt becomes a dead letter."

// ReclaimCondition is the condition under which Queue.Reclaim is safe. An operator must read it before the call.
const ReclaimCondition = "Reclaim the jobs only if you know that the process has ended. If it is frozen or cut off, they can run twice at the same time."

// LastSign describes the worker for an operator who must decide whether it is dead.
func (w Worker) LastSign(now time.Time) string {
	name := w.ID
	if w.Host != "" {
		name += " on " + w.Host
	}
	text := fmt.Sprintf("Worker %s holds %s. Its last sign of life was %s ago, at %s UTC.",
		name, format.Plural(w.Held, "job"), format.Age(max(now.Sub(w.Seen), time.Second)), w.Seen.UTC().Format(time.DateTime))
	if w.Alive {
		text += " It still counts as alive."
	}
	return text
}

// ErrHeard is the error of ReclaimUnheard for a worker that is alive.
var ErrHeard = errors.New("the worker has sent another heartbeat, so it keeps its jobs")

// ReclaimUnheard calls Queue.Reclaim, unless the worker has sent a heartbeat after the time seen.
func ReclaimUnheard(ctx context.Context, q *rebase.Queue, worker string, seen time.Time) (int, error) {
	pool, _ := bridge.Queue(q)
	list, err := FindWorkers(ctx, pool, []string{worker}, nil)
	if err != nil {
		return 0, err
	}
	if len(list) > 0 && list[0].Alive && list[0].Seen.After(seen) {
		return 0, ErrHeard
	}
	return q.Reclaim(ctx, worker)
}
