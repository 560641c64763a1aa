package main

// A database at a distance of 20 ms: a proxy delays every byte between the worker and the server by 10 ms in each
// direction. The jobs are inserted without the proxy. The rate without the proxy is measured in the same round. The server
// counts the transactions of the drain, which are a lower bound of its round trips: a worker that pipelines has one round
// trip for each transaction, and others have more.
//
// A worker needs about thirty round trips before its first job. There are enough jobs to make this negligible, and .start
// reports it separately. Gue needs four round trips for each job on each connection. It would take ten minutes for a round,
// so it is not measured.

import (
	"context"
	"net"
	"net/url"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/server"
	"github.com/rebasejobs/rebase/bench/internal/systems"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
)

const (
	latencyJobs   = 200_000
	latencyOneWay = 10 * time.Millisecond
)

var latency20 = &scenario{
	name:    "latency20",
	about:   "200,000 no-op jobs over a round trip of 20 ms; .clean at 0 ms, .share of it, .trips: transactions a job, .start: until the first handler",
	asks:    "What if the database is 20 ms away?",
	systems: []*systems.System{systems.Rebase, systems.River},
	tuned:   true,
	warm:    true,
	run: func(ctx context.Context, t *trial) error {
		n := t.scaled(latencyJobs)
		rates := map[time.Duration]float64{}
		var trips, start float64
		for i := range 2 {
			delay := time.Duration((i+t.round)%2) * latencyOneWay
			d, transactions, err := t.distantDrain(ctx, n, delay)
			if err != nil {
				return err
			}
			if rates[delay] = d.Rate(n); delay > 0 {
				trips, start = transactions/float64(n), float64(d.Start())/float64(time.Millisecond)
			}
		}
		t.measured("", rates[latencyOneWay], "jobs/s")
		t.measured("clean", rates[0], "jobs/s")
		t.measured("share", rates[latencyOneWay]/rates[0], "×")
		t.measured("trips", trips, "a_job")
		t.measured("start", start, "ms")
		return nil
	},
}

// distantDrain measures a drain with delayed connections, and counts its transactions.
func (t *trial) distantDrain(ctx context.Context, n int, oneWay time.Duration) (d *server.Drained, transactions float64, err error) {
	if err := t.db.Prepare(ctx, n, 0); err != nil {
		return nil, 0, err
	}
	address := t.db.URL
	if oneWay > 0 {
		u, err := url.Parse(address)
		if err != nil {
			return nil, 0, err
		}
		port := u.Port()
		if port == "" {
			port = "5432"
		}
		proxy, err := faultnet.Listen(net.JoinHostPort(u.Hostname(), port))
		if err != nil {
			return nil, 0, err
		}
		defer proxy.Close()
		proxy.Delay(oneWay)
		address = proxy.URL(address)
	}
	c, err := t.system.Open(ctx, address, server.Conns)
	if err != nil {
		return nil, 0, err
	}
	defer c.Close()
	before, err := t.db.Commits(ctx)
	if err != nil {
		return nil, 0, err
	}
	d, err = (&server.Database{Client: c, Admin: t.db.Admin}).Drain(ctx, n, t.slots(), nil)
	if err != nil {
		return nil, 0, err
	}
	after, err := t.db.Commits(ctx)
	return d, after - before, err
}
