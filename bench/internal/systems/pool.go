package systems

// The connections of the clients. They can count their transactions, also in children.

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/test/wire"
)

// openPool returns a pool with open connections, because the time to open them must not be measured. If the
// address contains pool_max_conns, that value replaces conns.
func openPool(ctx context.Context, url string, conns int) (*pgxpool.Pool, error) {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	if strings.Contains(url, "pool_max_conns=") {
		conns = int(cfg.MaxConns)
	}
	cfg.MaxConns, cfg.MinConns = int32(conns), int32(conns)
	switch cfg.ConnConfig.RuntimeParams["application_name"] {
	case countedName:
		cfg.ConnConfig.Tracer = &sent
	case distantName:
		cfg.ConnConfig.DialFunc = dialDistant(cfg.ConnConfig.DialFunc)
	}
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	held := make([]*pgxpool.Conn, 0, conns)
	for range conns {
		var c *pgxpool.Conn
		if c, err = pool.Acquire(ctx); err != nil {
			break
		}
		held = append(held, c)
	}
	for _, c := range held {
		c.Release()
	}
	if err != nil {
		pool.Close()
		return nil, fmt.Errorf("connection %d of %d: %w", len(held)+1, conns, err)
	}
	return pool, nil
}

// Connections with this application_name count their transactions in sent. A scenario that does not need them has no cost.
const countedName = "bench-counted"

var sent wire.Counter

// Sent returns the number of transactions that this process has sent on counted connections.
func Sent() int64 { return sent.Transactions.Load() }

// Counted returns the address for connections that count their transactions, also in children. See Sent and Child.Sent.
func Counted(address string) (string, error) { return withApplicationName(address, countedName) }

func withApplicationName(address, name string) (string, error) {
	u, err := url.Parse(address)
	if err != nil {
		return "", err
	}
	q := u.Query()
	q.Set("application_name", name)
	u.RawQuery = q.Encode()
	return u.String(), nil
}
