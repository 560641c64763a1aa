package dashboard

import (
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
)

// The time limits of a page, and of a short search.
const (
	Patience = patience
	Glance   = glance
)

// PlaceScript is the only script of the pages.
var PlaceScript = placeScript

// Actions returns all values of the parameter "do".
func Actions() []string {
	return slices.AppendSeq(slices.Collect(maps.Keys(actions)), maps.Keys(verbs))
}

// NewAdjustable is for the tests of time limits, which setLimits changes between requests. All other tests call New.
func NewAdjustable(queue *rebase.Queue, opts *Options) (h http.Handler, setLimits func(patience, glance time.Duration)) {
	b := newBoard(queue, opts)
	return guarded(b), func(patience, glance time.Duration) { b.patience, b.glance = patience, glance }
}

// NewCounting returns a dashboard whose previews count at most n jobs.
func NewCounting(queue *rebase.Queue, opts *Options, n int) http.Handler {
	b := newBoard(queue, opts)
	b.maxCounted = n
	return guarded(b)
}

// The decisions about the form of an older page.
var (
	ChangedNothing = changedNothing
)
