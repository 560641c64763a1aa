// Postgres starts a private PostgreSQL server for your own first program. It prints the server's
// address, and stops the server when you press Ctrl-C. The data is then deleted.
//
//	go run ./examples/postgres
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/rebasejobs/rebase/examples/internal/exampledb"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "postgres:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer) error {
	url, closeDB, err := exampledb.Open(ctx)
	if err != nil {
		return err
	}
	defer closeDB()
	variable := "export DATABASE_URL"
	if runtime.GOOS == "windows" {
		variable = "$env:DATABASE_URL" // PowerShell
	}
	fmt.Fprintf(out, "PostgreSQL runs until you press Ctrl-C. Use it in another terminal:\n\n%s='%s'\n", variable, url)
	<-ctx.Done()
	return nil
}
