package database

import (
	"context"
	"errors"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/webhook"
)

// The endpoints of webhooks can be listed, disabled and enabled without their key, because only URLs, secrets and
// headers are sealed.

// keyless is the webhook.Sealer of a process without the key.
type keyless struct{}

var errNoKey = errors.New("nothing was sent, because 'rebase dashboard' does not have the key of the endpoints; use the dashboard of your service")

func (keyless) Seal(context.Context, []byte, []byte) ([]byte, error) { return nil, errNoKey }
func (keyless) Open(context.Context, []byte, []byte) ([]byte, error) { return nil, errNoKey }

// webhooksPatience limits the wait for a database that does not respond. The dashboard also starts without one.
const webhooksPatience = 5 * time.Second

// Webhooks returns a dispatcher that cannot send, for the endpoints of a webhook.PGStore. It returns an error if it
// cannot list them.
func (d *DB) Webhooks(ctx context.Context) (*webhook.Dispatcher, error) {
	ctx, cancel := context.WithTimeout(ctx, webhooksPatience)
	defer cancel()
	store := webhook.NewQueueStore(d.Queue, keyless{})
	for _, err := range store.Endpoints(ctx, nil, "") {
		if err != nil {
			return nil, err
		}
	}
	return webhook.New(d.Queue, store, nil), nil
}

const sendsWebhooksSQL = `select exists (select from rebase.workers w where $1::text = any(w.tasks))`

// SendsWebhooks reports whether a worker serves the task of webhooks. After an error, it returns false.
func (d *DB) SendsWebhooks(ctx context.Context) (sends bool) {
	ctx, cancel := context.WithTimeout(ctx, webhooksPatience)
	defer cancel()
	_ = d.Pool.Read(ctx, pg.Statement{SQL: sendsWebhooksSQL, Args: []any{webhook.Task}, Rows: pg.Scan(&sends)}) // only a note depends on it
	return sends
}
