package input

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// pflag misreads three kinds of command lines. Of two values of a flag it keeps the last. It reads 010 as 8. An empty
// value looks like a missing flag, so a script whose variable is empty would lose its key, or change too many jobs. The
// invariant: a command uses each value as it was written, or does not run.

// A watched value remembers each text that it was set to, and reads integers as decimal numbers.
type watched struct {
	pflag.Value
	texts []string
}

func (w *watched) Set(s string) error {
	if strings.HasPrefix(w.Type(), "int") {
		n, err := strconv.ParseInt(strings.TrimSpace(s), 10, 64)
		if err != nil {
			return errors.New("want a whole number, such as 10")
		}
		s = strconv.FormatInt(n, 10)
	}
	w.texts = append(w.texts, s)
	return w.Value.Set(s)
}

// Watch prepares the flags of a command and its subcommands for CheckFlags. It leaves out switches, and flags that may
// be repeated.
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

const mayBeEmpty = "may be empty"

// AllowEmpty marks a flag whose empty value has a meaning.
func AllowEmpty(cmd *cobra.Command, name string) {
	_ = cmd.Flags().SetAnnotation(name, mayBeEmpty, nil) // if the flag is missing, no command line can set it
}

// CheckFlags rejects a flag that is empty, or that has two different values. The error shows no value, because it may be
// the address of the database.
func CheckFlags(cmd *cobra.Command, _ []string) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if err == nil {
			err = checkFlag(f)
		}
	})
	return err
}

func checkFlag(f *pflag.Flag) error {
	var texts []string
	switch value := f.Value.(type) {
	case *watched:
		texts = value.texts
		if len(slices.Compact(slices.Clone(texts))) > 1 {
			return fmt.Errorf("--%s occurs %d times, but takes only one value", f.Name, len(texts))
		}
	case pflag.SliceValue:
		texts = value.GetSlice()
	default:
		return nil
	}
	empty := len(texts) == 0 || slices.Contains(texts, "")
	if _, allowed := f.Annotations[mayBeEmpty]; empty && !allowed {
		return &UsageError{"--" + f.Name, "", "needs a value. To run the command without this flag, leave it out"}
	}
	return nil
}
