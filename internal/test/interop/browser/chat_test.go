package browser_test

// This test runs examples/chat, whose page decides which pieces of a job's output it shows.

import (
	"bufio"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// startChat runs the example, and returns a proxy to it, whose connections the test can cut.
func startChat(t *testing.T, rig *harness.Rig) *httptest.Server {
	program := filepath.Join(t.TempDir(), "chat.exe")
	built, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, "github.com/rebasejobs/rebase/examples/chat").CombinedOutput()
	require.NoError(t, err, "%s", built)

	cmd := exec.CommandContext(t.Context(), program)
	cmd.Env = append(os.Environ(), "DATABASE_URL="+pgtest.URL(t, rig.Pool))
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context kills it
	line, err := bufio.NewReader(out).ReadString('\n')
	require.NoError(t, err)
	address, err := url.Parse(strings.TrimSpace(strings.TrimPrefix(line, "The page is at ")))
	require.NoError(t, err)

	proxy := httptest.NewServer(httputil.NewSingleHostReverseProxy(address))
	t.Cleanup(proxy.Close)
	return proxy
}

// awaits waits until an expression is true on the page.
func (u *user) awaits(condition string) {
	u.t.Helper()
	ticks := time.Tick(20 * time.Millisecond)
	for deadline := time.Now().Add(patience); !eval[bool](u, "%s", condition); <-ticks {
		require.True(u.t, time.Now().Before(deadline), "never true: %s\n%s", condition, u.text())
	}
}

func TestTheChatShowsItsAnswerOnceAfterARetryAReloadAReconnectAndAStop(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	chromium(t)
	rig := harness.NewRig(t)
	proxy := startChat(t, rig)
	u := (&user{Rig: rig, t: t, base: proxy.URL}).browse(800, 600, 1)

	ask := func(question string) {
		u.run(chromedp.Evaluate[chromedp.Void](`void (byID("question").value = ` + "`" + question + "`)"))
		u.activate(`//button[.="Ask"]`)
	}
	reload := func() { u.leads(func() { u.run(chromedp.Reload()) }) }
	// showsOnce waits for the mock's last words, and then checks the whole text.
	showsOnce := func(status, question string) {
		t.Helper()
		u.awaits(`byID("status").textContent === "` + status + `" && byID("answer").textContent.endsWith("second tab.")`)
		require.Equal(t, "Repeat the question, and then explain this page.", eval[string](u, `byID("outline").textContent`))
		require.Equal(t, "You asked: "+question+"\n\nA job writes these words to its output, and this page follows that output."+
			" The job does not depend on the page, so you can reload it, or open it in a second tab.", eval[string](u, `byID("answer").textContent`))
		require.Zero(t, eval[int](u, `byID("answer").childElementCount`))
	}

	// The first run fails, and the second never ends. So the answer's step is not stored, and the page has only the output.
	u.open("/")
	ask("fail, hang <b>&amp;</b> é\n\nevent: end\ndata: {}")
	const question = "fail, hang <b>&amp;</b> é\r\n\r\nevent: end\r\ndata: {}" // a form sends CRLF
	showsOnce("answering", question)
	require.Equal(t, 1, rig.Count(`status = 'running' and runs = 2`))

	reload()
	showsOnce("answering", question)

	u.run(chromedp.Evaluate[chromedp.Void](`source.addEventListener("piece", e => window.again = JSON.parse(e.data).Step === "answer")`))
	proxy.CloseClientConnections()
	u.awaits(`window.again === true`)
	showsOnce("answering", question)

	u.press(`//button[.="Stop"]`)
	showsOnce("cancelled", question)
	require.Equal(t, 1, rig.Count(`status = 'cancelled'`))
	require.True(t, eval[bool](u, `byID("stop").disabled && source.readyState === EventSource.CLOSED`))
	reload()
	showsOnce("cancelled", question)

	ask("why?")
	showsOnce("succeeded", "why?")

	// A crash can lose output of a step that is stored.
	_, err := rig.Pool.Exec(t.Context(), `delete from rebase.output`)
	require.NoError(t, err)
	reload()
	showsOnce("succeeded", "why?")
}
