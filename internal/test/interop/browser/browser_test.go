package browser_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestMain(m *testing.M) {
	bridge.Slack = 20
	pgtest.Main(m)
}

// A user sits in front of a browser that shows the dashboard of a queue. The browser contacts only this test's server.
type user struct {
	*harness.Rig
	t        *testing.T
	ctx      context.Context
	base     string // address of the overview
	keyboard bool   // there is no mouse
}

// patience is the maximum time for a page, and for the start of the browser. The machine may be slow.
const patience = 90 * time.Second

// lacks skips a test that lacks a tool. If $REBASE_TEST_REQUIRE_ALL is set, as it is in ./check, the test fails.
func lacks(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("REBASE_TEST_REQUIRE_ALL") != "" {
		t.Fatalf(format, args...)
	}
	t.Skipf(format, args...)
}

// chromium returns the path of a browser. The headless shell draws no windows, and so needs much less CPU time.
func chromium(t testing.TB) string {
	for _, name := range []string{"chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	lacks(t, "there is no chromium on the PATH")
	return ""
}

func newUser(t *testing.T, width, height int, scale float64) *user {
	chromium(t)
	return serve(t, harness.NewRig(t)).browse(width, height, scale)
}

// serve starts the dashboard of a queue, and returns a user who has no browser yet.
func serve(t *testing.T, rig *harness.Rig) *user {
	mux := http.NewServeMux()
	endpoints := map[string]webhook.Endpoint{} // nothing is sent to them
	for _, id := range []string{"customer-7", "customer-12", "customer-19", "customer-31"} {
		endpoints[id] = webhook.Endpoint{URL: "https://" + id + ".example.org/hooks", Secrets: []webhook.Secret{webhook.NewSecret()}, Events: []string{"order.*"}}
	}
	opts := &dashboard.Options{Operator: func(*http.Request) string { return "ann" }, Webhooks: webhook.New(rig.Q, webhook.Static(endpoints), nil)}
	mux.Handle("/admin/jobs/", http.StripPrefix("/admin/jobs", dashboard.New(rig.Q, opts)))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return &user{Rig: rig, t: t, base: server.URL + "/admin/jobs/"}
}

// browse starts the user's browser.
func (u *user) browse(width, height int, scale float64) *user {
	u.ctx = open(u.t, chromium(u.t))
	u.run(chromedp.EmulateViewport(int64(width), int64(height), chromedp.EmulateScale(scale)))
	return u
}

// open starts a browser that ends with the test.
func open(t testing.TB, path string) context.Context {
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path),
		chromedp.DisableGPU, // without a GPU, Chromium would emulate one
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // Chromium does not start as root otherwise
	}
	allocator, stop := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, cancel := chromedp.NewContext(allocator)
	t.Cleanup(func() {
		require.NoError(t, chromedp.Cancel(ctx))
		cancel()
		stop()
	})
	require.NoError(t, chromedp.Do(ctx))
	return ctx
}

func (u *user) run(actions ...chromedp.Action[chromedp.Void]) {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(u.ctx, patience)
	defer cancel()
	require.NoError(u.t, chromedp.Do(ctx, actions...))
}

// eval returns the value of an expression on the page.
func eval[T any](u *user, format string, args ...any) T {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(u.ctx, patience)
	defer cancel()
	v, err := chromedp.Run(ctx, chromedp.Evaluate[T](fmt.Sprintf(format, args...)))
	require.NoError(u.t, err)
	return v
}

func (u *user) open(path string) { u.t.Helper(); u.run(chromedp.Navigate(u.base + path)) }

// text returns the text of the page.
func (u *user) text() string {
	u.t.Helper()
	return strings.Join(strings.Fields(eval[string](u, `document.body.innerText`)), " ")
}

// sees requires that the page shows a text and does not scroll sideways.
func (u *user) sees(text string) {
	u.t.Helper()
	require.Contains(u.t, u.text(), text)
	require.False(u.t, eval[bool](u, `document.documentElement.scrollWidth > document.documentElement.clientWidth`), "the page scrolls sideways")
}

// seesLater refreshes the page until it shows a text.
func (u *user) seesLater(text string) {
	u.t.Helper()
	for deadline := time.Now().Add(patience); !strings.Contains(u.text(), text); {
		require.True(u.t, time.Now().Before(deadline), "the page never shows %q:\n%s", text, u.text())
		u.activate(`//a[.="Refresh"]`)
	}
	u.sees(text)
}

// leads runs an action that leads to another page, and waits for this page.
func (u *user) leads(action func()) {
	u.t.Helper()
	u.run(chromedp.Evaluate[chromedp.Void](`void (window.left = true)`))
	action()
	ctx, cancel := context.WithTimeout(u.ctx, patience)
	defer cancel()
	for again := time.Tick(10 * time.Millisecond); ; <-again {
		arrived, err := chromedp.Run(ctx, chromedp.Evaluate[bool](`!window.left && document.readyState === "complete"`))
		require.NoError(u.t, ctx.Err(), "no page follows")
		if err == nil && arrived { // an error means that the old page is gone, and the new one has not begun
			return
		}
	}
}

// at is an expression for the element with an XPath.
func at(path string) string {
	return fmt.Sprintf(`document.evaluate(%q, document, null, XPathResult.FIRST_ORDERED_NODE_TYPE, null).singleNodeValue`, path)
}

// focus moves the focus to an element by the tab key.
func (u *user) focus(path string) {
	u.t.Helper()
	require.True(u.t, eval[bool](u, `%s !== null`, at(path)), "there is no %s", path)
	for range 300 {
		u.run(chromedp.KeyEvent(kb.Tab))
		if eval[bool](u, `document.activeElement === %s`, at(path)) {
			require.NotEqual(u.t, "none", eval[string](u, `getComputedStyle(document.activeElement).outlineStyle`), "the focus on %s is invisible", path)
			return
		}
	}
	require.Failf(u.t, "the tab key does not reach an element", path)
}

// activate follows a link or presses a button that leads to another page.
func (u *user) activate(path string) {
	u.t.Helper()
	u.leads(func() { u.press(path) })
}

func (u *user) press(path string) {
	u.t.Helper()
	if u.keyboard {
		u.focus(path)
		u.run(chromedp.KeyEvent(kb.Enter))
		return
	}
	u.settle()
	u.run(chromedp.Click(path, chromedp.NodeVisible))
}

// settle ends the moment in which the buttons of a new page ignore clicks.
func (u *user) settle() {
	u.t.Helper()
	u.run(chromedp.Evaluate[chromedp.Void](`document.getAnimations().forEach(a => a.finish())`))
}

// types writes into a field.
func (u *user) types(path, text string) {
	u.t.Helper()
	if u.keyboard {
		u.focus(path)
		u.run(chromedp.KeyEvent(text))
		return
	}
	u.run(chromedp.SendKeys(path, text))
}

// chooses selects the second of two radio buttons.
func (u *user) chooses(first, second string) {
	u.t.Helper()
	if u.keyboard {
		u.focus(first)
		u.run(chromedp.KeyEvent(kb.ArrowRight))
	} else {
		u.run(chromedp.Click(second, chromedp.NodeVisible))
	}
	require.True(u.t, eval[bool](u, `%s.checked`, at(second)))
}
