package sealed_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/sealed"
)

// A Letter contains personal data.
type Letter struct{ Name, Street string }

// PrintLetter has sealed payloads.
const PrintLetter rebase.Task[sealed.Value[Letter]] = "print-letter"

func newKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it never returns an error
	return key
}

// A service introduces sealing while a job waits, and later rotates its key. The handler reads the letters of all three
// deploys.
func Example() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	keys := map[string][]byte{"2026": newKey(), "2027": newKey()} // in a service, from your store of secrets
	for _, deploy := range []struct {
		keys   sealed.Keys
		letter Letter
	}{
		{sealed.Keys{ByName: keys, WritePlain: true}, Letter{"Alan", "Wilmslow"}},
		{sealed.Keys{ByName: keys, Current: "2026"}, Letter{"Ada", "London"}},
		{sealed.Keys{ByName: keys, Current: "2027"}, Letter{"Grace", "Arlington"}},
	} {
		if err := sealed.SetKeys(deploy.keys); err != nil {
			log.Fatal(err)
		}
		enqueued, err := PrintLetter.Enqueue(ctx, queue, sealed.Of(deploy.letter), nil)
		if err != nil {
			log.Fatal(err)
		}
		job, err := queue.Job(ctx, enqueued.ID)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("stored: %.13s…\n", job.Payload)
	}

	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Concurrency: 1})
	PrintLetter.Handle(worker, func(_ context.Context, _ *rebase.Job, letter sealed.Value[Letter]) error {
		fmt.Println(letter, "is for", letter.Value.Name)
		return nil
	}, nil)
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// stored: {"Name": "Ala…
	// stored: "sealed:2026:…
	// stored: "sealed:2027:…
	// *** is for Alan
	// *** is for Ada
	// *** is for Grace
}
