package patterns

// A purchase creates a payment page and waits for the payment. Meanwhile, an HTTP handler reads the page's address from
// the stored step.

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/rebasejobs/rebase"
)

const (
	Purchase rebase.Task[string]   = "purchase"
	Settled  rebase.Signal[string] = "settled"
)

type Purchases struct {
	Queue   *rebase.Queue
	NewPage func(ctx context.Context) (address string, err error)
}

func (p Purchases) Handle(ctx context.Context, job *rebase.Job, _ string) error {
	if _, err := rebase.Step(ctx, job, "payment page", p.NewPage); err != nil {
		return err
	}
	_, paid, err := Settled.Await(ctx, job, time.Hour)
	if err != nil {
		return err
	}
	return job.SetResult(paid)
}

// ServeHTTP sends the buyer to the payment page as soon as it exists. Ids can be guessed, so first check that the job
// is the buyer's.
func (p Purchases) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id, _ := strconv.ParseInt(r.FormValue("job"), 10, 64) // no job has the id 0
	address, ok, err := rebase.StoredStep[string](r.Context(), p.Queue, id, "payment page")
	switch {
	case errors.Is(err, rebase.ErrNotFound):
		http.NotFound(w, r)
	case err != nil:
		http.Error(w, "try again later", http.StatusServiceUnavailable)
	case ok:
		http.Redirect(w, r, address, http.StatusSeeOther)
	default:
		w.Header().Set("Refresh", "1")
		w.WriteHeader(http.StatusAccepted)
	}
}
