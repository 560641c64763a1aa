//go:build unix

package tutorial_test

// This file runs a program that continues while the reader does other things: the service or the dashboard.

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A terminal is a running program and its output.
type terminal struct {
	t     *testing.T
	cmd   *exec.Cmd
	log   string       // the file with the output
	shown map[int]bool // the numbers of the lines that the page has shown
}

// open starts the command, which must have the test's context. The end of the test therefore kills it.
func open(t *testing.T, cmd *exec.Cmd) *terminal {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	require.NoError(t, cmd.Start())
	term := &terminal{t: t, cmd: cmd, log: log.Name(), shown: map[int]bool{}}
	t.Cleanup(func() {
		_ = cmd.Wait() // it was killed, or stop has checked its end
		t.Logf("%s\n%s", cmd, strings.Join(term.lines(), "\n"))
	})
	return term
}

// lines returns the complete lines of the output so far.
func (term *terminal) lines() []string {
	raw, _ := os.ReadFile(term.log) // if it fails, the awaited line is missing
	text := string(raw)
	return linesOf(text[:strings.LastIndex(text, "\n")+1])
}

// find waits for a line that matches, and returns its number and its text.
func (term *terminal) find(what string, match func(n int, line string) bool) (n int, line string) {
	term.t.Helper()
	require.Eventually(term.t, func() bool {
		for n, line = range term.lines() {
			if match(n, line) {
				return true
			}
		}
		return false
	}, patience, tick, "the output lacks: %s", what)
	return n, line
}

// after waits for a line that contains the text, and returns the rest of that line.
func (term *terminal) after(text string) string {
	term.t.Helper()
	_, line := term.find(text, func(_ int, line string) bool { return strings.Contains(line, text) })
	_, rest, _ := strings.Cut(line, text)
	return rest
}

// see waits for the lines. It ignores their order, because they come from several goroutines.
func (term *terminal) see(lines []string) {
	term.t.Helper()
	for _, want := range lines {
		n, _ := term.find(want, func(n int, line string) bool { return !term.shown[n] && mask(line) == mask(want) })
		term.shown[n] = true
	}
}

// interrupt presses Ctrl-C, and requires a clean end.
func (term *terminal) interrupt() {
	term.t.Helper()
	require.NoError(term.t, term.cmd.Process.Signal(os.Interrupt))
	require.NoError(term.t, term.cmd.Wait())
}

// requireNothingElse requires that the page has shown all that the program itself has logged, so no handler ran unnoticed.
// The page leaves out the lines of each start, and on a slow machine the library logs warnings.
func (term *terminal) requireNothingElse() {
	term.t.Helper()
	for n, line := range term.lines() {
		omitted := slices.ContainsFunc([]string{" rebase: ", " listening on "}, func(s string) bool { return strings.Contains(line, s) })
		require.True(term.t, term.shown[n] || omitted, "the page does not show: %s", line)
	}
}
