//go:build unix

package tutorial_test

// This file turns the page into the actions of a reader, and masks the parts of an output that differ from run to run.

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// An action is one thing that the page asks the reader to do or to see. At most one of file and command is set.
type action struct {
	line    int      // on the page, from 1
	file    string   // save the lines under this name
	command string   // run it, and see the lines; if it is empty, see them in the service's log
	lines   []string // without line ends
}

// interrupt is the command for Ctrl-C in the service's terminal.
const interrupt = "^C"

var startInProse = regexp.MustCompile("`([^`]*\\./shop)`")

// actions returns the actions of the page. A block "go NAME" is a file, a block "console" has commands after "$ " and their
// output, and a block "text" continues the service's log. The prose restarts the service with code that ends in "./shop".
func actions(t *testing.T, page string) []action {
	t.Helper()
	var all []action
	block := "" // the kind of the open block
	for i, text := range strings.Split(page, "\n") {
		line := i + 1
		info, isFence := strings.CutPrefix(text, "```")
		command, isCommand := strings.CutPrefix(text, "$ ")
		switch {
		case isFence && block != "":
			block = ""
		case isFence:
			var file string
			block, file, _ = strings.Cut(info, " ")
			require.Contains(t, []string{"go", "console", "text", "sh"}, block, "line %d", line)
			if block == "go" || block == "text" {
				all = append(all, action{line: line, file: file})
			}
		case block == "":
			for _, m := range startInProse.FindAllStringSubmatch(text, -1) {
				all = append(all, action{line: line, command: m[1]})
			}
		case block == "sh": // starts a server; the test has one, and examples/postgres has its own test
		case block == "console" && isCommand:
			all = append(all, action{line: line, command: command})
		case block == "text" && text == interrupt:
			all = append(all, action{line: line, command: interrupt})
		default:
			last := &all[len(all)-1]
			last.lines = append(last.lines, text)
		}
	}
	return all
}

// varying matches times of day, durations, the random part of a worker's name, process ids and ports. It keeps the groups.
var varying = regexp.MustCompile(`^\d\d:\d\d:\d\d|(retry_in=)\S+|\w+( ago)|(\tshop\t)\S+|(shop-)[0-9a-f]{8}|(kill -9 )\d+|(127\.0\.0\.1:)\d+`)

// mask returns the line without its varying parts, and without the padding of columns, which depends on them.
func mask(line string) string {
	return strings.Join(strings.Fields(varying.ReplaceAllString(line, "$1$2$3$4$5$6…")), " ")
}

func maskAll(lines []string) string {
	var masked strings.Builder
	for _, line := range lines {
		masked.WriteString(mask(line) + "\n")
	}
	return masked.String()
}

func linesOf(output string) []string {
	if output == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(output, "\n"), "\n")
}
