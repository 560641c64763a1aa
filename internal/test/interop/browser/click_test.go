package browser_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// The network is so slow that the mail has been sent before the second click, and the browser still shows the button.
func TestADoubleClickSendsOneMail(t *testing.T) {
	t.Parallel()
	chromium(t)
	for _, c := range []struct {
		name, page, button string
		outcome            error // of the job's first run
	}{
		{"a dead letter", "job?id=1", `//button[.="Run again"]`, rebase.Permanent(harness.ErrBoom)},
		{"a success", "confirm?do=retry&id=1", `//button[.="Run again"]`, nil},
		{"a copy", "copy?id=1", `//button[.="Enqueue"]`, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			rig := harness.NewRig(t)
			rig.Enqueue("mail", nil)
			rig.Once("mail", nil, func(context.Context, *rebase.Job) error { return c.outcome })
			board := dashboard.New(rig.Q, &dashboard.Options{Operator: func(*http.Request) string { return "ann" }})
			acted := make(chan struct{})
			server := httptest.NewServer(delayFirstAnswer(board, acted))
			t.Cleanup(server.Close)
			u := (&user{Rig: rig, t: t, base: server.URL + "/"}).browse(1280, 900, 1)
			u.open(c.page)
			u.settle()
			middle := u.middle(c.button)

			mails := 0
			u.leads(func() {
				u.run(chromedp.MouseClickXY(middle[0], middle[1], chromedp.ClickCount(1)))
				harness.Await(t, acted)
				mails += rig.Once("mail", nil, harness.Succeed)
				u.run(chromedp.MouseClickXY(middle[0], middle[1], chromedp.ClickCount(2)))
			})
			mails += rig.Once("mail", nil, harness.Succeed)
			require.Equal(t, 1, mails)
			u.sees("This button was already pressed")
			u.activate(`//a[.="Refresh"]`)
			u.sees("succeeded")
			require.NotContains(t, u.text(), "already pressed")
		})
	}
}

// middle returns the place of an element in the window.
func (u *user) middle(path string) [2]float64 {
	u.t.Helper()
	return eval[[2]float64](u, `(r => [r.x + r.width / 2, r.y + r.height / 2])(%s.getBoundingClientRect())`, at(path))
}

// The network is so fast that the second click lands on the next page, on the button that would undo the first.
func TestTheSecondClickOfADoubleClickPressesNoButtonOfTheNextPage(t *testing.T) {
	t.Parallel()
	chromium(t)
	rig := harness.NewRig(t)
	rig.Enqueue("mail", nil)
	board := dashboard.New(rig.Q, &dashboard.Options{Operator: func(*http.Request) string { return "ann" }})
	server := httptest.NewServer(frozen(board))
	t.Cleanup(server.Close)
	u := (&user{Rig: rig, t: t, base: server.URL + "/"}).browse(1280, 900, 1)
	u.open("task?task=mail")
	u.activate(`//button[.="Pause"]`)

	const resume = `//button[.="Resume"]`
	takesClicks := func() bool {
		middle := u.middle(resume)
		return eval[bool](u, `document.elementFromPoint(%v, %v) === %s`, middle[0], middle[1], at(resume))
	}
	require.False(t, takesClicks())
	u.settle()
	require.True(t, takesClicks())
}

// frozen lets no time pass on a new page, until the user settles it.
func frozen(board http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/style.css" {
			board.ServeHTTP(w, r)
			return
		}
		sheet := httptest.NewRecorder()
		board.ServeHTTP(sheet, httptest.NewRequest(http.MethodGet, r.URL.Path, nil))
		w.Header().Set("Content-Type", "text/css")
		fmt.Fprint(w, sheet.Body, `* { animation-play-state: paused !important }`)
	})
}

// delayFirstAnswer runs the first action, closes acted, and does not answer before the browser has given up the request.
func delayFirstAnswer(board http.Handler, acted chan<- struct{}) http.Handler {
	var posted atomic.Bool
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || posted.Swap(true) {
			board.ServeHTTP(w, r)
			return
		}
		board.ServeHTTP(httptest.NewRecorder(), r)
		close(acted)
		<-r.Context().Done()
	})
}
