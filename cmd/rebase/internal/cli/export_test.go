package cli

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
)

// Root returns the tree of commands.
func Root() *cobra.Command {
	return (&app{Printer: terminal.NewPrinter(terminal.Streams{Out: io.Discard})}).root()
}
