package otherschema

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The functions of pgx that take an address, with Configure.

// ParseConfig is pgxpool.ParseConfig.
func ParseConfig(url string) (*pgxpool.Config, error) {
	c, err := pgxpool.ParseConfig(url)
	if err == nil {
		Configure(&c.ConnConfig.Config)
	}
	return c, err
}

// NewPool is pgxpool.New.
func NewPool(ctx context.Context, url string) (*pgxpool.Pool, error) {
	c, err := ParseConfig(url)
	if err != nil {
		return nil, err
	}
	return pgxpool.NewWithConfig(ctx, c)
}

// Connect is pgx.Connect.
func Connect(ctx context.Context, url string) (*pgx.Conn, error) {
	c, err := ParseConfig(url)
	if err != nil {
		return nil, err
	}
	return pgx.ConnectConfig(ctx, c.ConnConfig)
}
