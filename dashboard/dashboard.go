// Package dashboard shows a queue in a web browser and lets operators act on it.
//
// The first page answers whether you have to act now, and lists the problems, each with the next step. From there,
// operators can find jobs, run dead letters again, cancel jobs, pause tasks and change limits. The pages are plain HTML
// and also work without JavaScript.
//
// [New] returns an http.Handler. It has no login: put your own authentication in front of it, and set
// [Options].Operator to allow users to act:
//
//	jobs := dashboard.New(queue, &dashboard.Options{Operator: adminName})
//	mux.Handle("/admin/jobs/", staffOnly(http.StripPrefix("/admin/jobs", jobs)))
//	mux.Handle("/", checkCSRF(app)) // your own pages
//
// Mount it inside your login, but outside your CSRF middleware. Its forms do not contain your CSRF token, so that
// middleware would reject every action. The dashboard itself rejects actions from other origins.
//
// [NewCluster] returns the same pages for each node of a cluster.
//
// Times are in UTC, and large counts are estimates. The package's README lists the other limits.
package dashboard

import (
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/webhook"
)

// Each screen is one file with its queries and a template of the same name: jobs.go and jobs.html. This file has the
// options and the safety rules. view.go reads a request and writes the page, and act.go has the actions. The module's
// packages selection, health and format select the jobs of a page, find the problems of the queue, and format text.

// Options are the options of New and NewCluster. A nil pointer and zero fields select the defaults.
type Options struct {
	// Operator returns the name of the user of a request if this user may act: retry, cancel, pause
	// and so on. It returns "" for a user who may only read. The name is in the log line of each
	// action and in the reason of a cancellation or a marked success. If nil, no user can act.
	Operator func(*http.Request) string
	// Redact removes the data that no user may see from a copy of each job. If nil, operators see everything. With or
	// without it, a user who may only read sees no payloads, Meta, results, progress notes or errors.
	//
	// Remove errors from both LastError and History. Some pages pass a job that has only a Task, and a Lane or a
	// Sequence. With Redact, no user sees checkpoints or the values of steps and signals.
	//
	// Redact does not cover the database's error for a rejected action, in which your own trigger may quote a payload.
	Redact func(*rebase.Job)
	// Webhooks adds a page with the endpoints of webhooks and their latest deliveries. If nil, the
	// page has only the deliveries, and exists only while a worker sends webhooks.
	Webhooks *webhook.Dispatcher
	// Links returns links for the page of a job, for example to its logs and its trace. It gets the job
	// as the user may see it. If nil, there are none.
	Links func(*rebase.Job) []Link
	// TrustedOrigins are the origins from which actions are accepted in addition to the Host of the
	// request, such as "http://admin.internal:8080". They are needed behind a proxy that changes Host and
	// has no TLS.
	TrustedOrigins []string
}

// A Link leads from the page of a job to another site.
type Link struct{ Text, URL string }

// A board is the handler that New returns.
type board struct {
	Options
	Node    string           // the name of the node, in the dashboard of a cluster
	reader  selection.Reader // without a user and a time
	log     *slog.Logger
	origins *http.CrossOriginProtection
	// last is the latest state that the overview has read, for the time when the database does not answer.
	last atomic.Pointer[rebase.Stats]

	patience, glance time.Duration // the constants, except in tests
	maxCounted       int           // the constant, except in tests
}

// New returns the dashboard of a queue. All links are relative, so it works under any path that ends with a slash, if
// http.StripPrefix removes the path. Every user who can reach the handler can read. The handler rejects actions that
// come from other sites. It uses the pool of the queue. New panics if one of the TrustedOrigins is not an origin.
//
// Middleware that removes the final slash, such as chi's RedirectSlashes, causes a redirect loop.
func New(queue *rebase.Queue, opts *Options) http.Handler { return guarded(newBoard(queue, opts)) }

func newBoard(queue *rebase.Queue, opts *Options) *board {
	b := boardWith(opts)
	b.reader = selection.Reader{Queue: queue, Redact: b.Redact}
	b.reader.Pool, b.log = bridge.Queue(queue)
	return b
}

// boardWith returns a board that has no queue yet.
func boardWith(opts *Options) *board {
	b := &board{patience: bridge.Slack * patience, glance: bridge.Slack * glance, maxCounted: maxCounted}
	if opts != nil {
		b.Options = *opts
	}
	b.origins = http.NewCrossOriginProtection()
	for _, origin := range b.TrustedOrigins {
		if err := b.origins.AddTrustedOrigin(origin); err != nil {
			panic("dashboard: New: option TrustedOrigins: " + err.Error())
		}
	}
	return b
}

//go:embed place.js
var placeScript string

// policy allows the stylesheet, the site's icon, and placeScript by its hash. Without other scripts and inline styles,
// markup that got into a page could do nothing.
var policy = func() string {
	sum := sha256.Sum256([]byte(placeScript))
	return "default-src 'none'; script-src 'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) +
		"'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
}()

// guarded sets the headers of every response.
func guarded(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cache-Control", "no-store")
		// Addresses contain keys and errors. With "no-referrer", browsers would send "Origin: null" with each action,
		// and the protection against other sites would refuse the action if the site has no TLS. A proxy can replace
		// this header, so layout.html repeats the policy.
		h.Set("Referrer-Policy", "same-origin")
		next.ServeHTTP(w, r)
	})
}

//go:embed *.html style.css
var files embed.FS
