package dashboard

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"html/template"
	"io"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/webhook"
)

// Every request passes through this file: it reads the data for the head of the page, calls the function of the
// screen, and writes the page.

// patience is the time that a page may spend in the database.
const patience = 2 * time.Second

// A view is a request and its page. Templates read the exported fields.
type view struct {
	*board
	r     *http.Request
	began time.Time
	selection.Reader

	Screen   string     // the path, without its slash: "" for the overview, "jobs"
	Query    url.Values // the parameters of the address
	Database string
	Dead     int  // dead letters, at most rebase.StatsCap
	delivers bool // a worker sends webhooks

	shown   time.Time              // of the page that has sent the form; zero if it is unknown
	follows bool                   // the page shows the output of a running job
	waits   map[int64]listing.Wait // of the jobs that the page lists
	unknown []string               // the parts that could not be read in time
	broken  error                  // the first other error of such a part

	typed   url.Values // the operator's input
	Refusal *notice    // why the screen shows its form again; nil if it does not
	placed  []string   // the fields that the page has

	page
}

// A page is the result of a screen.
type page struct {
	file   string // the template
	Title  string // the title of the browser's tab; some templates also use it as their heading
	Data   any
	status int // the HTTP status of the response; if zero, 200
	next   string
}

// redirect leads to another screen. The address is relative: http.Redirect would lead out of a prefix that
// http.StripPrefix removed.
func redirect(screen string, query url.Values) page {
	return page{next: selection.Link(screen, query)}
}

var otherOrigin = message(http.StatusForbidden, "Nothing was changed: the request seems to come from another site",
	"If you used a button of this dashboard, a proxy has probably changed the header Host. Let the proxy keep Host, use TLS, or add the address in your browser to the option TrustedOrigins.")

func (b *board) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	v := &view{board: b, r: r, began: time.Now(), Reader: b.reader, Screen: strings.TrimPrefix(r.URL.Path, "/"), Query: r.URL.Query()}
	selection.Trim(v.Query)
	if b.origins.Check(r) != nil {
		v.page = otherOrigin
		v.write(w)
		return
	}
	if b.Operator != nil {
		v.Operator = b.Options.Operator(r)
	}
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case strings.Contains(v.Screen, "/"): // the links of a page would lead to the wrong place
		http.NotFound(w, r)
		return
	case v.Screen == "style.css":
		serveStyle(w, r)
		return
	case v.Screen == "verdict.json" && reads:
		v.writeVerdict(w)
		return
	case !storable(v.Query):
		v.page = message(http.StatusBadRequest, "This input cannot be used", "The address contains a character that PostgreSQL cannot store.")
	case withSlash(r) != "":
		v.next = withSlash(r)
	case r.Method == http.MethodPost:
		v.page = v.act()
	case reads:
		v.page = v.read()
	default:
		w.Header().Set("Allow", "GET, HEAD, POST")
		v.page = message(http.StatusMethodNotAllowed, "This address has no method "+r.Method, "")
	}
	v.write(w)
}

func serveStyle(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "max-age=300")
	http.ServeFileFS(w, r, files, "style.css")
}

// withSlash returns the address of the first page if the request lacks the slash that relative links need, and otherwise "".
func withSlash(r *http.Request) string {
	requested, _, _ := strings.Cut(r.RequestURI, "?") // http.StripPrefix does not change it
	if r.URL.Path != "" || strings.HasSuffix(requested, "/") {
		return ""
	}
	return "./" + url.PathEscape(path.Base(requested)) + "/"
}

// storable reports whether PostgreSQL accepts all values of a query. No stored text contains other values.
func storable(q url.Values) bool {
	for _, values := range q {
		if s := strings.Join(values, " "); !utf8.ValidString(s) || strings.Contains(s, "\x00") {
			return false
		}
	}
	return true
}

// timeLimit returns the time that this request may spend in the database. A second try gets more.
func (v *view) timeLimit() time.Duration {
	if v.Query.Get("wait") == "longer" {
		return 10 * v.patience
	}
	return v.patience
}

// read returns the page of a screen.
func (v *view) read() page {
	ctx, cancel := context.WithTimeout(v.r.Context(), v.timeLimit())
	defer cancel()
	if err := v.head(ctx); err != nil {
		return v.failure(err)
	}
	p, err := v.show(ctx)
	if err != nil {
		v.unknown = nil
		return v.failure(err)
	}
	return p
}

// headSQL relies on jobs_dead.
const headSQL = `
select now(), current_database()::text,
  (select count(*)::int from (select from rebase.jobs p where p.dead limit $1) d),
  exists (select from rebase.workers w where $2::text = any(w.tasks))`

// head reads the data for the head of each page.
func (v *view) head(ctx context.Context) error {
	return v.Pool.Read(ctx, pg.Statement{SQL: headSQL, Args: []any{rebase.StatsCap, webhook.Task}, Rows: pg.Scan(&v.Now, &v.Database, &v.Dead, &v.delivers)})
}

var noPage = message(http.StatusNotFound, "There is no such page", "")

// screens are the pages, by their paths.
var screens = map[string]func(*view, context.Context) (page, error){
	"": (*view).overview, "task": (*view).task, "workers": (*view).workers, "webhooks": (*view).webhooks,
	"jobs": (*view).jobs, "job": (*view).job, "waiting": (*view).waiting, "dead": (*view).dead,
	"schedules": (*view).schedules, "schedule": (*view).schedule, "value": (*view).value,
	"copy": (*view).copy, "enqueue": (*view).copy, "edit": (*view).edit, "confirm": (*view).confirm,
}

// isForm reports whether the screen is that of an action. Only an operator may see it.
func (v *view) isForm() bool {
	return slices.Contains([]string{"copy", "enqueue", "edit", "confirm"}, v.Screen)
}

func (v *view) show(ctx context.Context) (page, error) {
	screen, found := screens[v.Screen]
	switch {
	case !found:
		return noPage, nil
	case v.isForm() && v.Operator == "":
		return readOnly, nil
	}
	p, err := screen(v, ctx)
	return p, cmp.Or(err, v.broken)
}

// Section returns the entry of the navigation to which the screen belongs.
func (v *view) Section() string {
	switch v.Screen {
	case "task", "enqueue":
		return ""
	case "job", "copy", "edit", "value":
		return "jobs"
	case "schedule":
		return "schedules"
	case "confirm":
		if v.Query.Get("do") == "reclaim" {
			return "workers"
		}
		return (&view{Screen: lists[cmp.Or(v.Query.Get("from"), "jobs")]}).Section()
	}
	return v.Screen
}

// Self returns the relative address of the page, with the given values instead of its own. An empty value removes a
// parameter. The address lacks the message of an action.
func (v *view) Self(changes ...string) string {
	q := url.Values{}
	maps.Copy(q, v.Query)
	maps.DeleteFunc(q, func(name string, _ []string) bool { return slices.Contains(reportParams, name) })
	for i := 0; i+1 < len(changes); i += 2 {
		q.Set(changes[i], changes[i+1])
		if changes[i+1] == "" {
			q.Del(changes[i])
		}
	}
	return selection.Link(v.Screen, q)
}

var templates = template.Must(template.New("").Funcs(format.Funcs).Funcs(template.FuncMap{
	"table":       func(id, class, caption string) any { return struct{ ID, Class, Caption string }{id, class, caption} },
	"placeScript": func() template.JS { return template.JS(placeScript) },
	"rate":        rate,
	"version":     versionOf,
	"timing":      timing,
	"link":        func(screen, query string) string { return screen + "?" + query },
	"deadLetters": func(n int) string { return format.Capped(n, rebase.StatsCap) },
	"blocked":     func(n int) string { return format.Capped(n, rebase.BlockedCap) },
	"behind":      func(n int) string { return format.Capped(n, listing.MaxBehind) },
}).ParseFS(files, "*.html"))

// Reloads reports whether the page reloads itself every 5 s. Typing does not stop a reload. So such
// a page has no fields, but links to Still in their places.
func (v *view) Reloads() bool {
	every := v.Query.Get("every")
	wanted := every == "5" || v.follows && every != "0"
	return wanted && v.status == 0 && !v.isForm()
}

// OfNodes reports whether the page lists the nodes of a cluster, and so belongs to no queue.
func (v *view) OfNodes() bool { return v.file == "nodes.html" }

// Still returns the address of the page without these reloads.
func (v *view) Still() string { return v.Self("every", "0") }

func (v *view) write(w http.ResponseWriter) {
	if v.next != "" {
		w.Header().Set("Location", v.next)
		w.WriteHeader(http.StatusSeeOther)
		return
	}
	if v.Refusal != nil { // the head of the page depends on the fields below it
		_ = templates.ExecuteTemplate(io.Discard, v.file, v) // the next call reports an error
	}
	var b bytes.Buffer
	var err error
	for _, name := range []string{"head", v.file, "foot"} {
		err = cmp.Or(err, templates.ExecuteTemplate(&b, name, v))
	}
	if err != nil {
		v.log.Error("rebase: dashboard: writing a page failed", "page", v.file, "error", err)
		http.Error(w, "This page cannot be shown. The log of the service contains the reason.", http.StatusInternalServerError)
		return
	}
	if v.Reloads() {
		w.Header().Set("Refresh", "5")
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(cmp.Or(v.status, http.StatusOK))
	_, _ = w.Write(format.Visible(b.Bytes())) // an error means that the client has gone
}

// A notice is a page with a sentence.
type notice struct {
	Text, More string
	Next       string // what to do after an error of the database
	Links      []Link // in addition to that to the overview

	field, reason string // of invalid input
}

func (n notice) page(status int) page {
	return page{file: "message.html", Title: n.Text, Data: n, status: status}
}

func message(status int, text, more string, links ...Link) page {
	return notice{Text: text, More: more, Links: links}.page(status)
}

// failure returns the page for an error: of the user, of a job, or of the database.
func (v *view) failure(err error) page {
	if e, ok := errors.AsType[*rebase.PayloadError](err); ok {
		field := cmp.Or(fieldOf[v.Query.Get("do")+" "+e.Field], e.Field)
		return notice{Text: "This input cannot be used", More: field + ": " + e.Reason, field: field, reason: e.Reason}.page(http.StatusBadRequest)
	}
	present := Link{"See the present state", selection.Link(v.home())}
	if e, ok := errors.AsType[*outdatedError](err); ok {
		return message(http.StatusConflict, e.Text, e.Advice, present)
	}
	if e, ok := errors.AsType[*rebase.StateError](err); ok && e.Parent != 0 {
		return message(http.StatusConflict, fmt.Sprintf("Nothing was changed: job %d still needs this child", e.Parent), "Delete that parent first, or wait until it has succeeded.", present)
	} else if ok {
		return message(http.StatusConflict, "Nothing was changed: the job is "+string(e.Status), "Its state has changed since you opened the page. The page of the job has the actions that are possible now.", present)
	}
	if errors.Is(err, rebase.ErrNotFound) || errors.Is(err, webhook.ErrNotFound) {
		return message(http.StatusNotFound, "It does not exist", "It was deleted, or the address is mistyped. Workers delete old jobs that have ended.")
	}
	if v.r.Method == http.MethodPost {
		return v.rejection(err)
	}
	return v.trouble(err)
}

// HasWebhooks reports whether there is a screen for webhooks.
func (v *view) HasWebhooks() bool { return v.Webhooks != nil || v.delivers }
