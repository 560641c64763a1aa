//go:build unix

// Package tutorial_test follows docs/tutorial.md as a reader does. It saves the page's files, runs its commands, and compares their
// output with the page. The page is the only copy of the code.
//
// The test differs from a reader in three ways. It takes the library and the command line from this repository, its servers listen
// on free ports, and it sends the requests of curl itself.
package tutorial_test

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const (
	patience = 2 * time.Minute // for each awaited output; the machine may be slow
	tick     = 50 * time.Millisecond

	module      = "github.com/rebasejobs/rebase"
	pageAddress = "127.0.0.1:8080"
	freeAddress = "127.0.0.1:0"
)

func TestTheTutorialWorksAsItIsWritten(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	repository, err := filepath.Abs("../../../..")
	require.NoError(t, err)
	page, err := os.ReadFile(filepath.Join(repository, "docs", "tutorial.md"))
	require.NoError(t, err)
	r := &reader{t: t, repository: repository, dir: t.TempDir(), bin: t.TempDir(), url: pgtest.URL(t, pgtest.Empty(t))}
	all := actions(t, string(page))
	require.Greater(t, len(all), 30)
	for _, a := range all {
		t.Logf("tutorial.md:%d: %s%s", a.line, a.file, a.command)
		r.do(a)
	}
	r.stopService()
}

// A reader has a directory, a database, and a terminal for the service.
type reader struct {
	t          *testing.T
	repository string
	dir, bin   string
	url        string
	service    *terminal // nil before the first start
}

func (r *reader) do(a action) {
	switch {
	case a.file != "":
		r.save(a.file, strings.ReplaceAll(strings.Join(a.lines, "\n")+"\n", pageAddress, freeAddress))
	case a.command == "":
		r.service.see(a.lines)
	case a.command == interrupt:
		r.service.interrupt()
		r.service.see(a.lines)
	case strings.HasSuffix(a.command, "./shop"):
		r.restartService(a.command)
		r.service.see(a.lines)
	case strings.HasPrefix(a.command, "kill -9 "):
		r.run("kill -9 " + r.service.after("kill -9 "))
		require.EqualError(r.t, r.service.cmd.Wait(), "signal: killed")
	case a.command == "go get "+module:
		r.useRepository()
	case a.command == "go install "+module+"/cmd/rebase@latest":
		r.run("go install " + module + "/cmd/rebase")
	case a.command == "rebase dashboard":
		r.visitDashboard(a)
	case strings.HasPrefix(a.command, "curl -d "):
		r.compare(a, func() string { return r.curl(a.command) }, 0)
	case strings.HasPrefix(a.command, "curl "):
		r.compare(a, func() string { return r.curl(a.command) }, patience)
	case strings.HasPrefix(a.command, "rebase list "):
		r.compare(a, func() string { return r.run(a.command) }, patience)
	default:
		r.compare(a, func() string { return r.run(a.command) }, 0)
	}
}

// compare requires the output of the page. The test is faster than a reader, so it may repeat a command that only reads.
func (r *reader) compare(a action, run func() string, limit time.Duration) {
	want := maskAll(a.lines)
	got := repeat(limit, run, func(output string) bool { return maskAll(linesOf(output)) == want })
	r.t.Log("\n" + got)
	require.Equal(r.t, want, maskAll(linesOf(got)), "tutorial.md:%d", a.line)
}

// repeat calls run until its output is right or the time is up, and returns the last output. Unlike require.Eventually, it stays on
// the test's goroutine, so run can fail the test.
func repeat(limit time.Duration, run func() string, right func(string) bool) string {
	deadline := time.Now().Add(limit)
	ticks := time.Tick(tick)
	output := run()
	for !right(output) && time.Now().Before(deadline) {
		<-ticks
		output = run()
	}
	return output
}

func (r *reader) save(name, text string) {
	require.NoError(r.t, os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600))
}

func (r *reader) shell(command string) *exec.Cmd {
	cmd := exec.CommandContext(r.t.Context(), "sh", "-c", command)
	cmd.Dir = r.dir
	cmd.Env = append(cmd.Environ(), "DATABASE_URL="+r.url, "DATABASE_DIRECT_URL=", "GOWORK=",
		"GOFLAGS=-buildvcs=false -ldflags=-s "+os.Getenv("GOFLAGS"), // with other flags of the compiler, the build cache would not serve
		"GOBIN="+r.bin, "PATH="+r.bin+":"+os.Getenv("PATH"))
	return cmd
}

var downloading = regexp.MustCompile(`(?m)^go: downloading .*\n`)

// run requires that the command succeeds, and returns its output.
func (r *reader) run(command string) string {
	out, err := r.shell(command).CombinedOutput()
	require.NoError(r.t, err, "%s: %s", command, out)
	return downloading.ReplaceAllString(string(out), "")
}

var relativePath = regexp.MustCompile(`(?m)(^\t|=> )\.`)

// useRepository adds the reader's module to a copy of the repository's workspace. The builds then share the cache of the other tests.
func (r *reader) useRepository() {
	for _, name := range []string{"go.work", "go.work.sum"} {
		text, err := os.ReadFile(filepath.Join(r.repository, name))
		require.NoError(r.t, err)
		r.save(name, relativePath.ReplaceAllString(string(text), "${1}"+r.repository+"/."))
	}
	r.run("go work use .")
}

// restartService stops the service, and runs a command of the form "[BUILD && ]PROGRAM".
func (r *reader) restartService(command string) {
	r.stopService()
	if build, program, found := strings.Cut(command, " && "); found {
		r.run(build)
		command = program
	}
	r.service = open(r.t, r.shell("exec env "+command))
}

func (r *reader) stopService() {
	if r.service == nil {
		return
	}
	if r.service.cmd.ProcessState == nil {
		r.service.interrupt()
	}
	r.service.requireNothingElse()
}

// curl sends the request of "curl [-d FORM] ADDRESS/PATH" to the service, and returns the body of the response.
func (r *reader) curl(command string) string {
	args := strings.Fields(command)[1:]
	url := "http://" + strings.Replace(args[len(args)-1], pageAddress, r.service.after("listening on "), 1)
	if len(args) == 1 {
		return r.body(http.Get(url))
	}
	require.Len(r.t, args, 3, command)
	return r.body(http.Post(url, "application/x-www-form-urlencoded", strings.NewReader(args[1])))
}

func (r *reader) body(response *http.Response, err error) string {
	require.NoError(r.t, err)
	defer http.DefaultClient.CloseIdleConnections()
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(r.t, err)
	return string(body)
}

// visitDashboard opens the page of the job that has failed. On a slow machine, the command prints another note before its address,
// and a page leaves out what it could not read in time.
func (r *reader) visitDashboard(a action) {
	dashboard := open(r.t, r.shell("exec "+a.command+" --listen "+freeAddress))
	url := "http://" + dashboard.after("http://")
	for _, address := range []string{url, a.lines[len(a.lines)-1]} {
		require.Regexp(r.t, `^http://127\.0\.0\.1:\d+/\w{26}/$`, address)
	}
	hasError := func(page string) bool { return strings.Contains(page, "open mail/3.txt") }
	require.Contains(r.t, repeat(patience, func() string { return r.body(http.Get(url + "job?id=3")) }, hasError), "open mail/3.txt")
	dashboard.interrupt()
}
