package dashboard

import (
	"net/http"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
)

// NewPatient is New with time limits that a busy machine does not reach, so that pages are complete. hurry restores the usual ones.
func NewPatient(queue *rebase.Queue, opts *Options) (h http.Handler, hurry func()) {
	b := newBoard(queue, opts)
	b.patience, b.glance = 30*time.Second, 15*time.Second
	return guarded(b), func() { b.patience, b.glance = patience, glance }
}

// NewWithoutGlance is NewPatient with no time for short searches, so that they end early, as they do in a long history.
func NewWithoutGlance(queue *rebase.Queue, opts *Options) http.Handler {
	b := newBoard(queue, opts)
	b.patience, b.glance = 30*time.Second, 0
	return guarded(b)
}

// NewPatientCluster is NewCluster with the time limits of NewPatient.
func NewPatientCluster(c *cluster.Cluster, opts *Options) http.Handler {
	b := newClusterBoard(c, opts)
	b.top.patience, b.top.glance = 30*time.Second, 15*time.Second
	return guarded(b)
}
