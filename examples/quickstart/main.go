// Quickstart: people sign up, and each of them gets a welcome mail.
//
// The function signUp inserts a user and enqueues the job for the mail in one transaction, so
// there is never a user without a mail or a mail without a user. The mail server accepts most
// mails, rejects one for good, and asks the worker to try another one again later.
//
// The program prints each step with the time since the start, and then the table of jobs.
//
//	go run ./examples/quickstart              // signups.csv of this directory
//	go run ./examples/quickstart mine.csv     // name,email,terms
//
// With DATABASE_URL, the program uses that database, and leaves its jobs and the schema
// rebase_quickstart there. It also runs all other "send-welcome" jobs in that database, so do
// not use the database of a service that has such jobs.
package main

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/rebasejobs/rebase/examples/internal/exampledb"
)

//go:embed signups.csv
var ourSignups string

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := start(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "quickstart:", err)
		os.Exit(1)
	}
}

// start opens the input and a database.
func start(ctx context.Context) (err error) {
	var input io.Reader = strings.NewReader(ourSignups)
	if len(os.Args) > 1 {
		f, err := os.Open(os.Args[1])
		if err != nil {
			return err
		}
		defer f.Close()
		input = f
	}
	people, err := readSignups(input)
	if err != nil {
		return err
	}
	url, closeDB, err := exampledb.Open(ctx)
	if err != nil {
		return err
	}
	defer closeDB()
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	return run(ctx, url, people, os.Stdout, log)
}
