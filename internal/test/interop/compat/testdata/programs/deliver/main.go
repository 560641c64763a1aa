// Command deliver migrates a schema, enqueues a webhook without an id in SQL, and makes one attempt to deliver it.
// Its arguments are the schema and the endpoint's URL.
package main

import (
	"context"
	"log"
	"net/netip"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/webhook"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	ctx := context.Background()
	schema, url := os.Args[1], os.Args[2]
	pool := must(pgxpool.New(ctx, os.Getenv("DATABASE_URL")))
	defer pool.Close()
	q := rebase.New(pool, &rebase.Options{Schema: schema})
	must(0, q.Migrate(ctx))
	must(pool.Exec(ctx, `select `+schema+`.enqueue('webhook-delivery', '{"endpoint": "crm", "event": "paid", "body": "e30="}')`))

	endpoints := webhook.Static(map[string]webhook.Endpoint{"crm": {URL: url, Secrets: []webhook.Secret{webhook.NewSecret()}}})
	client := webhook.NewClient(&webhook.ClientOptions{Allow: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}})
	w := rebase.NewWorker(q, nil)
	webhook.New(q, endpoints, &webhook.Options{Client: client}).Register(w)
	must(w.RunOnce(ctx))
}
