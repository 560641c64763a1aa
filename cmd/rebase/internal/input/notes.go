package input

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Some command lines are valid, but probably do not mean what their author wants: a flag that occurs twice, an empty
// value, a number with a leading zero. Scripts may rely on them, so they keep their meaning and get a note.

// A watched value remembers each text that it was set to.
type watched struct {
	pflag.Value
	texts []string
}

func (w *watched) Set(s string) error {
	w.texts = append(w.texts, s)
	err := w.Value.Set(s)
	if n, ok := w.decimal(); ok && err != nil { // 08 is not octal, and 17 may end with a carriage return
		return w.Value.Set(n)
	}
	return err
}

// decimal returns the last text as a decimal number, if the value is an integer.
func (w *watched) decimal() (string, bool) {
	n, err := strconv.ParseInt(strings.TrimSpace(w.texts[len(w.texts)-1]), 10, 64)
	return strconv.FormatInt(n, 10), err == nil && strings.HasPrefix(w.Type(), "int")
}

// Watch prepares the flags of a command and its subcommands for Notes. It leaves out switches, and flags that may be
// repeated.
func Watch(cmd *cobra.Command) {
	watch := func(f *pflag.Flag) {
		switch f.Value.(type) {
		case pflag.SliceValue, *IDs, *watched:
		default:
			if f.NoOptDefVal == "" {
				f.Value = &watched{Value: f.Value}
			}
		}
	}
	cmd.Flags().VisitAll(watch)
	cmd.PersistentFlags().VisitAll(watch)
	for _, sub := range cmd.Commands() {
		Watch(sub)
	}
}

const emptyMeans = "empty means"

// EmptyMeans sets the note for a flag whose empty value is not ignored.
func EmptyMeans(f *pflag.Flag, meaning string) {
	f.Annotations = map[string][]string{emptyMeans: {meaning}}
}

// Notes returns a sentence for each flag whose meaning may be a surprise. The sentences contain the user's text.
func Notes(cmd *cobra.Command) (notes []string) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		w, ok := f.Value.(*watched)
		if !ok {
			return
		}
		last := w.texts[len(w.texts)-1]
		if slices.ContainsFunc(w.texts, func(s string) bool { return s != last }) {
			value := ", " + strconv.Quote(last)
			if f.Name == "database-url" {
				value = ""
			}
			notes = append(notes, fmt.Sprintf("--%s occurs %d times; only the last value applies%s", f.Name, len(w.texts), value))
		}
		if last == "" && f.DefValue == "" {
			meaning := cmp.Or(strings.Join(f.Annotations[emptyMeans], ""), "it is ignored")
			notes = append(notes, fmt.Sprintf("--%s is empty, so %s", f.Name, meaning))
		}
		if n, ok := w.decimal(); ok && n != w.String() {
			notes = append(notes, fmt.Sprintf("--%s %s is an octal number, and means %s. For %s, leave out the leading zero", f.Name, last, w.String(), n))
		}
	})
	return notes
}
