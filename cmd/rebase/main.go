// Command rebase operates a queue from a terminal or a script. The package internal/cli contains the commands, so that
// tests can run them in their own process. This file handles signals and the exit code.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	_ "time/tzdata" // the time zones of schedules, for hosts that have no time zone data

	"github.com/rebasejobs/rebase/cmd/rebase/internal/cli"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
)

func main() { os.Exit(run()) }

func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second interrupt ends the process immediately
	return cli.Run(ctx, os.Args[1:], terminal.Standard())
}
