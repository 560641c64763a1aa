package cli_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/user"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/cli"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/webhook"
)

// dashboard runs the command until the test ends, and returns the address that it prints.
func (d *desk) dashboard(args ...string) (url string) { return d.dashboardTo(d.t.Output(), args...) }

// dashboardTo is dashboard with a writer for the command's messages.
func (d *desk) dashboardTo(errs io.Writer, args ...string) (url string) {
	ctx, interrupt := context.WithCancel(d.t.Context())
	out, in := io.Pipe()
	code := make(chan int, 1)
	go func() {
		code <- cli.Run(ctx, append([]string{"dashboard", "--listen", "127.0.0.1:0"}, args...), d.streams(in, errs))
		_ = in.Close()
	}()
	d.t.Cleanup(func() {
		interrupt()
		require.Zero(d.t, <-code, "an interrupt is the normal end")
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	require.NoError(d.t, err)
	return strings.TrimSpace(line)
}

// ask sends a request that names the server by host, and returns the status and the body.
func ask(t *testing.T, method, url, host string) (int, string) {
	r, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	require.NoError(t, err)
	if method == http.MethodPost {
		form := harness.Press(t.Context(), url, nil)
		r.Header, r.Body = form.Header, form.Body
	}
	r.Close = true
	if host != "" {
		r.Host = host
	}
	answer, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return answer.StatusCode, string(body)
}

func TestDashboardLetsTheLocalUserAct(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := d.enqueue("t", nil)
	url := d.dashboard()
	code, body := ask(t, http.MethodGet, url, "")
	require.Equal(t, http.StatusOK, code)
	require.Contains(t, body, "no worker is alive")
	code, _ = ask(t, http.MethodPost, url+"job?do=cancel&id=1", "localhost")
	require.Equal(t, http.StatusOK, code)
	u, err := user.Current()
	require.NoError(t, err)
	require.Equal(t, "cancelled by "+u.Username, d.job(id).LastError)
}

func TestDashboardLogsEachAction(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("t", nil)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	code, _ := ask(t, http.MethodPost, d.dashboardTo(log)+"job?do=cancel&id=1", "")
	require.Equal(t, http.StatusOK, code)
	u, err := user.Current()
	require.NoError(t, err)
	text, err := os.ReadFile(log.Name())
	require.NoError(t, err)
	require.Regexp(t, `an operator acted" (schema=\w+ )?operator=`+regexp.QuoteMeta(u.Username)+" action=cancel jobs=1", string(text))
}

// Another website could let its name point to 127.0.0.1. Its pages would then be of the same origin.
func TestDashboardAnswersOnlyToAddressesOfThisMachine(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	url := d.dashboard()
	for _, host := range []string{"evil.example", "evil.example:80", "127.0.0.1.evil.example"} {
		code, body := ask(t, http.MethodGet, url, host)
		require.Equal(t, http.StatusMisdirectedRequest, code)
		require.NotContains(t, body, "<")
	}
	for _, host := range []string{"127.0.0.1", "localhost:80", "[::1]:8090", "[::1]"} { // browsers leave out port 80
		code, _ := ask(t, http.MethodGet, url, host)
		require.Equal(t, http.StatusOK, code, host)
	}
}

func TestDashboardCanBeReadOnly(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("t", nil)
	code, _ := ask(t, http.MethodPost, d.dashboard("--read-only")+"job?do=cancel&id=1", "")
	require.Equal(t, http.StatusForbidden, code)
}

func TestDashboardNamesAnAddressThatItCannotUse(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	url := d.dashboard()
	taken, _, _ := strings.Cut(strings.TrimPrefix(url, "http://"), "/")
	require.Contains(t, d.fails(1, "dashboard", "--listen", taken), "cannot listen on "+taken+": bind: address already in use")
}

func TestDashboardShowsWebhooksWithoutTheirKey(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	notes := func() string {
		ctx, interrupt := context.WithCancel(t.Context())
		var notes strings.Builder
		out, in := io.Pipe()
		go func() {
			_, _ = bufio.NewReader(out).ReadString('\n') // the address
			interrupt()
		}()
		require.Zero(t, cli.Run(ctx, []string{"dashboard", "--listen", "127.0.0.1:0"}, d.streams(in, &notes)))
		return notes.String()
	}
	d.exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('v', 'h', '{mail}', 5, '5 min')`)
	require.NotContains(t, notes(), "Webhooks")
	d.exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', array[$1], 5, '5 min')`, webhook.Task)
	require.Contains(t, notes(), "there is no page Webhooks, because the database has no tables")

	sealer, err := webhook.AESGCM(make([]byte, 32))
	require.NoError(t, err)
	store := webhook.NewQueueStore(d.q, sealer)
	require.NoError(t, store.Migrate(t.Context()))
	require.NoError(t, store.Put(t.Context(), "shop", webhook.Endpoint{URL: "https://shop.invalid/hush", Secrets: []webhook.Secret{webhook.NewSecret()}}))
	code, body := ask(t, http.MethodGet, d.dashboard()+"webhooks", "")
	require.Equal(t, http.StatusOK, code)
	require.Contains(t, body, "shop.invalid")
	require.NotContains(t, body, "hush")

	sent, err := webhook.New(d.q, store, nil).Send(t.Context(), nil, webhook.Delivery{Endpoint: "shop", Event: "paid", Body: []byte("{\"order\":7}\x1b")})
	require.NoError(t, err)
	require.Contains(t, d.ok("show", fmt.Sprint(sent.JobID)), "\nbody\n  {\"order\":7}\\x1b\n")
}

func TestDashboardShowsNothingWithoutTheSecretOfItsAddress(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := d.enqueue("hush", nil)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	url := d.dashboardTo(log)
	root, secret := path.Split(strings.TrimSuffix(url, "/"))
	require.Regexp(t, `^\w{26}$`, secret)
	require.NotContains(t, d.dashboard("--read-only"), secret, "each start has its own secret")
	for _, wrong := range []string{"", secret[:25] + "/", secret + "x/", "x/" + secret + "/"} {
		for _, page := range []string{"", "verdict.json", "job?do=cancel&id=1"} {
			for _, method := range []string{http.MethodGet, http.MethodPost} {
				code, body := ask(t, method, root+wrong+page, "")
				require.Equal(t, http.StatusForbidden, code)
				require.NotRegexp(t, "hush|"+secret, body)
			}
		}
	}
	require.Empty(t, d.job(id).LastError)

	code, body := ask(t, http.MethodGet, root+secret, "") // without the final slash
	require.Equal(t, http.StatusOK, code)
	require.Contains(t, body, "hush")
	answer, err := http.Get(url)
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	require.Equal(t, "same-origin", answer.Header.Get("Referrer-Policy"))

	ask(t, http.MethodPost, url+"job?do=cancel&id=1", "")
	d.exec(`alter table rebase.jobs rename to gone`)
	ask(t, http.MethodGet, url+"job?id=1", "")
	text, err := os.ReadFile(log.Name())
	require.NoError(t, err)
	require.Contains(t, string(text), "an operator acted")
	require.NotContains(t, string(text), secret)
}
