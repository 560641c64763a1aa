// Chat streams a model's answer to a page, with server-sent events.
//
// A job asks the model, and writes the reply to its output. The page follows that output, and shows the answer once,
// even after a retry, a reload or a broken connection. Its button cancels the job, and the partial answer stays. The
// model is a mock in this process. The program prints the address of the page, and runs until you press Ctrl-C.
//
// answer.go has the job's handler, site.go the HTTP handlers, and page.html the script.
//
//	go run ./examples/chat
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/rebasejobs/rebase/examples/internal/exampledb"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := start(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "chat:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context) error {
	url, closeDB, err := exampledb.Open(ctx)
	if err != nil {
		return err
	}
	defer closeDB()
	return run(ctx, url, os.Stdout)
}
