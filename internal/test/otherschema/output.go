package otherschema

import (
	"regexp"
	"strings"
)

// The tests' expectations are also written for "rebase". A harness passes each output for operators through AsDefault.

var (
	defaultObject = regexp.MustCompile(`\brebase\.[a-z_]+|(?i:schema) "?rebase\b`)
	command       = regexp.MustCompile(`\brebase (--schema \w+ )?(migrate|check|health|stats|watch|list|waiting|show|enqueue|signal|retry|redrive|edit|` +
		`mark-succeeded|restart|reclaim|cancel|run-now|delete|purge|pause|resume|limit|schedules|unsubscribe)\b`)
	syntax = regexp.MustCompile(`want 'rebase [^']*'|'rebase [^']*--help'|for "rebase \w+"`) // these are not about a queue
)

// AsDefault returns an output as it would be for the schema "rebase". The test fails if the output names an object of that schema, or
// contains a command without --schema.
func AsDefault(t interface{ Errorf(string, ...any) }, output string) string {
	if Schema.IsDefault() {
		return output
	}
	withoutFunctions := strings.ReplaceAll(output, "github.com/rebasejobs/rebase.", "") // in the stack of a panic
	if name := defaultObject.FindString(withoutFunctions); name != "" {
		t.Errorf("the output names %s: %s", name, output)
	}
	commands := command.FindAllString(syntax.ReplaceAllString(output, ""), -1)
	if len(commands) > strings.Count(output, Schema.Flag()) {
		t.Errorf("one of the commands %q lacks%s: %s", commands, Schema.Flag(), output)
	}
	output = strings.ReplaceAll(output, Schema.Flag(), "")
	output = strings.ReplaceAll(output, `note: this is the queue in the schema "`+Schema.Name()+"\"\n", "")
	output = regexp.MustCompile(`((?i:schema) "?)`+Schema.Name()+`\b`).ReplaceAllString(output, "${1}rebase")
	return regexp.MustCompile(`\b`+Schema.Name()+`\.([a-z_])`).ReplaceAllString(output, "rebase.$1")
}

// SkipCluster skips a test of a cluster under another name.
func SkipCluster(t interface{ Skip(...any) }) {
	if !Schema.IsDefault() {
		t.Skip("a cluster works only in the default schema")
	}
}
