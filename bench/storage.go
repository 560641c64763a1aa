package main

// The bytes that a job adds to the WAL and to the tables. A worker runs while the jobs arrive one by one, as in a service. The figures
// include no checkpoint and no retention, so a real server writes more for each system.

import (
	"context"
	"errors"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const storageJobs = 10_000

var storage = &scenario{
	name:    "storage",
	about:   "10,000 single jobs with payloads of about 120 bytes, and of 1 KB (.1k): bytes of .wal and .stored for each job that has succeeded",
	asks:    "What does a job cost on disk and in replication?",
	systems: []*systems.System{systems.Rebase, systems.River},
	run: func(ctx context.Context, t *trial) error {
		if err := t.store(ctx, "", 100); err != nil {
			return err
		}
		return t.store(ctx, "1k.", 1000)
	},
}

// bytesSQL returns the position in the WAL, and the size of the tables $1 with their indexes.
const bytesSQL = `select (pg_current_wal_insert_lsn() - '0/0')::float8, sum(pg_total_relation_size(t))::float8 from unnest($1::text[]) t`

func (t *trial) store(ctx context.Context, part string, ballast int) error {
	if err := t.db.Prepare(ctx, 0, 0); err != nil {
		return err
	}
	var wal, stored [2]float64
	if err := t.db.Admin.QueryRow(ctx, bytesSQL, t.db.Tables()).Scan(&wal[0], &stored[0]); err != nil {
		return err
	}
	n := t.scaled(storageJobs)
	enqueued := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < n && err == nil; i++ {
			err = t.db.Insert(ctx, systems.Batch{N: 1, Bytes: ballast})
		}
		enqueued <- err
	}()
	_, err := t.db.Drain(ctx, n, t.slots(), nil)
	if err := errors.Join(<-enqueued, err); err != nil {
		return err
	}
	if err := t.db.Admin.QueryRow(ctx, bytesSQL, t.db.Tables()).Scan(&wal[1], &stored[1]); err != nil {
		return err
	}
	t.measured(part+"wal", (wal[1]-wal[0])/float64(n), "bytes/job")
	t.measured(part+"stored", (stored[1]-stored[0])/float64(n), "bytes/job")
	return nil
}
