package main

// Each worker of rebase reads the entries of all unfinished jobs once an hour, to find running jobs without a claim. The first
// search begins 10 s after its start, and in an old queue it outlasts the warm-up. A measurement of some seconds would count
// it as if it ran all the time.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const (
	orphanSearchLimit = 10 * time.Minute
	orphanPage        = 20_000 // the entries that one statement of the search reads
)

const entriesSQL = `select count(*) from rebase.jobs where finished_at is null and crashes = 0`

// watchSQL counts the statements of the search. The counters of the index cannot show its progress, because polls read
// the same entries.
const watchSQL = `
create sequence orphan_pages;
create function count_orphan_page() returns trigger language plpgsql
as $$ begin perform nextval('public.orphan_pages'); return null; end $$;
create trigger count_orphan_page after insert on rebase.claims
for each statement when (current_query() like '%adopted as (%') execute function count_orphan_page()`

// watchOrphanSearch prepares a large queue for awaitOrphanSearch.
func (d *deployment) watchOrphanSearch(ctx context.Context) error {
	isRebase := d.trial.system == systems.Rebase || d.trial.system == d.trial.base
	isLarge := d.stream.Old > 0 || d.stream.Block != ""
	if !isRebase || !isLarge {
		return nil
	}
	var entries int
	if err := d.db.Admin.QueryRow(ctx, entriesSQL).Scan(&entries); err != nil {
		return err
	}
	d.orphanPages = max(entries/orphanPage, 1) // a last, partial page fits into the warm-up
	_, err := d.db.Admin.Exec(ctx, watchSQL)
	return err
}

// awaitOrphanSearch waits until each worker has searched a large queue, and removes the trigger.
func (d *deployment) awaitOrphanSearch(ctx context.Context) (err error) {
	if d.orphanPages == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, orphanSearchLimit)
	defer cancel()
	conn, err := pgx.Connect(ctx, d.db.URL)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close(ctx)) }()
	for {
		var read int
		if err := conn.QueryRow(ctx, `select last_value from orphan_pages`).Scan(&read); err != nil {
			return err
		}
		if read >= d.orphanPages*len(d.workers()) {
			_, err := conn.Exec(ctx, `drop trigger count_orphan_page on rebase.claims`)
			return err
		}
		if err := pause(ctx, 500*time.Millisecond); err != nil {
			return fmt.Errorf("the search for orphans has not ended: %w", err)
		}
	}
}
