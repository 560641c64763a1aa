package dashboard_test

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) {
	bridge.Slack = 75 // a busy machine does not reach these time limits, so pages are complete
	pgtest.Main(m)
}

// A site is a service that has the dashboard under a prefix, with a database of its own. Each response is checked: its headers, its links
// and its markup.
type site struct {
	*harness.Rig
	t *testing.T
	http.Handler
	last string // the address to which the last action led
}

const prefix = "/admin/jobs/"

func newSite(t *testing.T, opts *dashboard.Options) *site { return siteOn(t, harness.NewRig(t), opts) }

func siteOn(t *testing.T, rig *harness.Rig, opts *dashboard.Options) *site {
	return &site{Rig: rig, t: t, Handler: mounted(dashboard.New(rig.Q, opts))}
}

func mounted(board http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle(prefix, http.StripPrefix("/admin/jobs", board))
	return mux
}

// adjustable gives the site a new dashboard, and returns the function that changes its time limits.
func (s *site) adjustable(opts *dashboard.Options) (setLimits func(patience, glance time.Duration)) {
	board, setLimits := dashboard.NewAdjustable(s.Q, opts)
	s.Handler = mounted(board)
	return setLimits
}

// ann may act.
func ann() *dashboard.Options {
	return &dashboard.Options{Operator: func(*http.Request) string { return "ann" }}
}

// An answer is a response to a browser.
type answer struct {
	code     int
	body     string
	location string // the absolute path after a redirect
	refresh  string // the header that makes the page reload itself
}

// text returns the text of the page without its markup.
func (a answer) text() string {
	text := html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(a.body, ""))
	return strings.Join(strings.Fields(text), " ")
}

// heading returns the text of the h1.
func (a answer) heading() string {
	_, rest, _ := strings.Cut(a.body, "<h1")
	head, _, _ := strings.Cut("<h1"+rest, "</h1>")
	return answer{body: head}.text()
}

// message returns the sentences about the action that has led to the page.
func (a answer) message() string {
	_, rest, _ := strings.Cut(a.body, `<div class="did">`)
	text, _, _ := strings.Cut(rest, "</span>")
	return answer{body: text}.text()
}

// why returns the text below the heading of a job.
func (a answer) why() string {
	_, rest, _ := strings.Cut(a.body, `<p class="why">`)
	why, _, _ := strings.Cut(rest, "</p>")
	return answer{body: why}.text()
}

var scriptHash = sha256.Sum256([]byte(dashboard.PlaceScript))

// safetyHeaders are on every page.
var safetyHeaders = map[string]string{
	"Content-Security-Policy": "default-src 'none'; script-src 'sha256-" + base64.StdEncoding.EncodeToString(scriptHash[:]) + "'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
	"X-Content-Type-Options":  "nosniff",
	"Cache-Control":           "no-store",
	"Referrer-Policy":         "same-origin",
}

func (s *site) do(r *http.Request) answer {
	s.t.Helper()
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	body, err := io.ReadAll(w.Result().Body)
	require.NoError(s.t, err)
	a := answer{code: w.Code, refresh: w.Header().Get("Refresh"), body: otherschema.AsDefault(s.t, string(body))}
	a.body = strings.Replace(a.body, "</main>\n<script>"+dashboard.PlaceScript+"</script>", "</main>", 1)
	if to := w.Header().Get("Location"); to != "" {
		next, err := url.Parse(to)
		require.NoError(s.t, err)
		require.Empty(s.t, next.Scheme+next.Host, "the redirect is relative")
		require.False(s.t, strings.HasPrefix(to, "/"), "the redirect is relative")
		a.location = r.URL.ResolveReference(next).String()
	}
	if w.Header().Get("Content-Type") == "text/html; charset=utf-8" {
		for name, want := range safetyHeaders {
			require.Equal(s.t, want, w.Header().Get(name), name)
		}
		requirePlain(s.t, a.body)
	}
	return a
}

func (s *site) get(path string) answer {
	s.t.Helper()
	return s.do(httptest.NewRequest(http.MethodGet, prefix+path, nil))
}

var countedField = regexp.MustCompile(`name="counted" value="([^"]*)"`)

// post sends a form and, after a success, returns the page to which it leads. If an action on a filter gets no values,
// post takes the ids from its preview.
func (s *site) post(path string, values url.Values) answer {
	s.t.Helper()
	if values == nil && strings.HasPrefix(path, "confirm?") && strings.Contains(path, "of=") {
		if field := countedField.FindStringSubmatch(s.get(path).body); field != nil {
			values = url.Values{"counted": {field[1]}}
		}
	}
	a := s.do(harness.Press(s.t.Context(), prefix+strings.TrimPrefix(path, "./"), values))
	if a.location != "" {
		require.Equal(s.t, http.StatusSeeOther, a.code)
		s.last = a.location
		return s.do(httptest.NewRequest(http.MethodGet, a.location, nil))
	}
	return a
}

var (
	elements = strings.Fields(`html head meta title link body header a b nav form input main div h1 h2 p span time ul ol li strong bdi
		figure svg rect path g text textarea figcaption details summary select pre code section table caption thead tbody tr th td button label datalist option dl dt dd small br fieldset legend`)
	attributes = strings.Fields(`lang charset name content rel href class id tabindex role action method formaction type value placeholder maxlength list checked selected inputmode open hidden
		datetime scope rowspan dir viewBox preserveAspectRatio width height x y d rx transform rows colspan spellcheck required autofocus`)
)

// requirePlain checks that a page consists of the elements and attributes of the templates, so that no text became markup, and that no
// control character is left.
func requirePlain(t *testing.T, page string) {
	t.Helper()
	for _, r := range page {
		if r < ' ' && r != '\n' && r != '\t' || r >= 0x7f && r < 0xa0 || r >= 0x202a && r <= 0x202e || r >= 0x2066 && r <= 0x2069 || r == 0xfffd {
			require.Failf(t, "a control character is on the page", "%U", r)
		}
	}
	d := xml.NewDecoder(strings.NewReader(page))
	d.Strict, d.AutoClose, d.Entity = false, xml.HTMLAutoClose, xml.HTMLEntity
	for {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			return
		}
		require.NoError(t, err)
		if e, ok := token.(xml.StartElement); ok {
			require.Contains(t, elements, e.Name.Local)
			for _, a := range e.Attr {
				if a.Name.Local != "for" && !strings.HasPrefix(a.Name.Local, "aria-") {
					require.Contains(t, attributes, a.Name.Local, "of %s", e.Name.Local)
				}
			}
		}
	}
}

var addresses = regexp.MustCompile(`(href|action|formaction)="([^"]*)"`)

// carriedList matches the filter that the link to a job has for the way back.
var carriedList = regexp.MustCompile(`&(list|from)=[^&]*`)

// jobs returns the links to jobs, without that filter.
func (a answer) jobs() (list []string) {
	for _, link := range a.links("job?") {
		list = append(list, carriedList.ReplaceAllString(link, ""))
	}
	return list
}

// runbookAddress matches the only links that leave the site.
var runbookAddress = regexp.MustCompile(`^https://github\.com/rebasejobs/rebase/blob/main/docs/operations/runbooks\.md#[a-z-]+$`)

// crawl reads every page that links and forms lead to, and returns the pages by address. It sends no form.
func (s *site) crawl() map[string]answer {
	s.t.Helper()
	pages := map[string]answer{}
	for todo := []string{prefix}; len(todo) > 0; todo = todo[1:] {
		here, err := url.Parse(todo[0])
		require.NoError(s.t, err)
		if _, done := pages[todo[0]]; done || len(pages) == 200 {
			continue
		}
		a := s.do(httptest.NewRequest(http.MethodGet, todo[0], nil))
		pages[todo[0]] = a
		for _, m := range addresses.FindAllStringSubmatch(a.body, -1) {
			if m[1] == "href" && runbookAddress.MatchString(m[2]) {
				continue
			}
			to, err := url.Parse(html.UnescapeString(m[2]))
			require.NoError(s.t, err, "on %s", here)
			require.Empty(s.t, to.Scheme+to.Host, "on %s", here)
			next := here.ResolveReference(to)
			require.True(s.t, strings.HasPrefix(next.Path, prefix), "%s on %s", m[2], here)
			next.RawQuery = carriedList.ReplaceAllString(next.RawQuery, "")
			if next.Fragment = ""; m[1] == "href" && !strings.Contains(next.RawQuery, "every=") && !varies(here, next) {
				todo = append(todo, next.String())
			}
		}
	}
	return pages
}

// varies reports whether a link leads from a filtered list to another tab of it. These pages are many, and show nothing new.
func varies(here, next *url.URL) bool {
	return here.Path == prefix+"jobs" && here.RawQuery != "" && next.Path == here.Path
}

// dead makes n dead letters with an error.
func (s *site) dead(task, text string, n int) (ids []int64) {
	s.t.Helper()
	for i := range n {
		id := s.Enqueue(task, &rebase.EnqueueOptions{IdempotencyKey: fmt.Sprintf("%s-%d-%d", task, len(text), i)})
		s.Exec(`update rebase.jobs set status = 'failed', dead = true, attempts = 3, runs = 3, finished_at = now() - interval '1 min', last_error = $2 where id = $1`, id, text)
		ids = append(ids, id)
	}
	return ids
}

func (s *site) status(id int64) rebase.Status {
	s.t.Helper()
	j, err := s.Q.Job(s.t.Context(), id)
	require.NoError(s.t, err)
	return j.Status
}
