package cluster

import (
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Hurry makes the cluster check its nodes often. Call it before all other methods.
func (c *Cluster) Hurry() *Cluster {
	c.every = 100 * time.Millisecond
	if s, ok := c.source.(*citus); ok {
		s.maxAge = c.every
	}
	return c
}

// OpenNode returns the pool for a node of Citus.
func OpenNode(coordinator *pgxpool.Config, host string, port uint16) (*pgxpool.Pool, error) {
	return new(server).open(coordinator, primary{Host: host, Port: port})
}

func Redirect(c *pgconn.Config, host string, port uint16) {
	redirect(c, primary{Host: host, Port: port})
}
