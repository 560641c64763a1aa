package replace

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
)

// A walk visits the keys that have rows, page by page, and starts again after the last one. Neither a locked job nor a
// row that the database rejects stops it.
type walk struct {
	task, hash string                       // if not "", the walk visits only this task, or only this key of it
	onlyTaken  bool                         // make no jobs, which can wait for other transactions
	report     func(task string, err error) // called for a key that the database rejects

	start    key           // the key after which this page begins
	after    key           // the last key that was read; zero after the last page
	parts    pg.Parts[key] // the keys that were read and are not done; all keys of a part are free, or none
	found    bool          // the walk has found rows since it started
	rejected bool          // the database has rejected a part of this page
}

// done reports whether the walk has reached its end.
func (w *walk) done() bool { return len(w.parts) == 0 && w.after == key{} }

// keysSQL lists the $3 keys after the key $1 and $2, by a loose scan of the primary key. It reports whether a key is
// free (jobs_key), and whether there is something to do: its job is not running, or it has several rows. It also
// returns the key's pending job.
const keysSQL = `
with recursive k (task, key_hash, id, n) as (
  select $1::text collate "C", decode($2::text, 'hex'), 0::bigint, 0
  union all
  select x.task, x.key_hash, x.id, k.n + 1
  from k
  cross join lateral (
    select r.task, r.key_hash, r.id
    from rebase.replacements r
    where (r.task, r.key_hash) > (k.task, k.key_hash)
    order by r.task, r.key_hash, r.id
    limit 1
  ) x
  where k.n < $3::int
)
select k.task, encode(k.key_hash, 'hex'), j.fence is null, j.fence is null or j.fence <= 0 or (
  select r.id from rebase.replacements r where r.task = k.task and r.key_hash = k.key_hash and r.id > k.id limit 1) is not null,
  case when j.fence <= 0 then j.id else 0 end
from k
left join lateral (
  select p.id, p.fence
  from rebase.jobs p
  where p.task = k.task and p.key_hash = k.key_hash and p.finished_at is null and p.key_hash is not null
  limit 1
) j on true
where k.n > 0`

const pageKeys = 1000

// read reads the next page.
func (w *walk) read(ctx context.Context, db DB) error {
	w.start = w.after
	from := w.after
	size := pageKeys
	if from == (key{}) { // the first page
		from.task = w.task
		w.found = false
	}
	if w.hash != "" {
		from.hash = w.hash[:len(w.hash)-2] // a prefix sorts immediately before its hash
		size = 1
	}
	var k key
	var hasWork bool
	var visited int
	var taken, free []key
	err := db.Round(ctx, pg.Statement{SQL: keysSQL, Args: []any{from.task, from.hash, size}, Rows: pg.Each(func() {
		if !w.visits(k) {
			return
		}
		visited++
		switch {
		case !hasWork:
		case !k.free:
			taken = append(taken, k)
		case !w.onlyTaken:
			free = append(free, k)
		}
	}, &k.task, &k.hash, &k.free, &hasWork, &k.waiting)})
	if err == nil && len(free) > 0 {
		free, err = db.withoutStopping(ctx, free)
	}
	if err != nil {
		return err
	}
	w.after = key{}
	if visited == pageKeys {
		w.after = k
	}
	w.parts = slices.DeleteFunc(pg.Parts[key]{taken, free}, func(part []key) bool { return len(part) == 0 })
	w.found = w.found || visited > 0
	w.rejected = false
	return nil
}

// visits reports whether the key belongs to the walk.
func (w *walk) visits(k key) bool {
	ofTask := w.task == "" || k.task == w.task
	ofHash := w.hash == "" || k.hash == w.hash
	return ofTask && ofHash
}

// stoppingSQL lists the cancelled jobs with keys whose claims are alive. It relies on jobs_pkey. In the transaction of
// a test, now() would be too early.
const stoppingSQL = `
select j.task, encode(j.key_hash, 'hex'), c.worker, i.id
from rebase.claims c
cross join lateral unnest(c.ids) i (id)
cross join lateral (select p.task, p.key_hash, p.status, p.fence from rebase.jobs p where p.id = i.id limit 1) j
where c.locked_until > statement_timestamp() and j.status = 'cancelled' and j.fence = 0 and j.key_hash is not null`

// withoutStopping removes the free keys whose cancelled attempt may still run. The worker of that attempt makes the
// next job when it has ended the attempt. Other sessions wait until the claim is deleted or has expired.
func (db DB) withoutStopping(ctx context.Context, free []key) ([]key, error) {
	var task, hash, worker string
	var id int64
	stopping := map[key]bool{}
	err := db.Round(ctx, pg.Statement{SQL: stoppingSQL, Rows: pg.Each(func() {
		if db.Left == nil || !db.Left(worker, id) {
			stopping[key{task: task, hash: hash, free: true}] = true
		}
	}, &task, &hash, &worker, &id)})
	return slices.DeleteFunc(free, func(k key) bool { return stopping[k] }), err
}

// sliceTime is the time after which a slice repeats no part, because a worker needs its connections for other work.
const sliceTime = 100 * time.Millisecond

// slice continues the walk for at most one page, and returns the jobs that it has made or changed. It halves the parts
// that the database rejects. It returns errBusy if another session has the lock.
func (w *walk) slice(ctx context.Context, db DB) (jobs []int64, err error) {
	if len(w.parts) == 0 {
		if err := w.read(ctx, db); err != nil {
			return nil, err
		}
	}
	for began := time.Now(); len(w.parts) > 0; {
		some, behind, err := db.apply(ctx, w.parts[0], w.rejected)
		switch {
		case err == nil:
			jobs = append(jobs, some...)
			db.reportMissed(w.parts[0], some, behind)
			w.parts.Done()
			if len(behind) == 0 {
				continue
			}
			w.parts = append(w.parts, behind)
		case pg.IsLockTimeout(err) && db.awaits(w.parts[0]):
			return jobs, err
		case pg.IsRejected(err):
			w.rejected = true
			if k, alone := w.parts.Rejected(); alone && !pg.IsLockTimeout(err) {
				w.report(k.task, err)
			}
		default:
			w.parts = w.parts[:0] // the keys are read again, because their jobs may change in the meantime
			w.after = w.start
			return jobs, err
		}
		if time.Since(began) >= sliceTime {
			break
		}
	}
	return jobs, nil
}

// reportMissed reports the pending jobs of the keys that a step has neither changed nor left to the next step.
func (db DB) reportMissed(keys []key, changed []int64, behind []key) {
	if db.missed == nil {
		return
	}
	for _, k := range keys {
		if k.waiting != 0 && !slices.Contains(changed, k.waiting) && !slices.Contains(behind, k) {
			db.missed(k.waiting)
		}
	}
}

// lockWait is the time for which All waits for the lock.
const lockWait = 10 * time.Second

// All applies the rows of a task, or of all tasks if task is "". If a task and a hash (in hex) are given, it applies
// only that key. It returns the number of jobs that it has made or changed, and calls report for each key that
// the database rejects.
func (db DB) All(ctx context.Context, task, hash string, report func(task string, err error)) (n int, err error) {
	w := walk{task: task, report: report}
	if task != "" {
		w.hash = hash
	}
	for moved := time.Now(); ; {
		jobs, err := w.slice(ctx, db)
		n += len(jobs)
		switch {
		case errors.Is(err, errBusy) && time.Since(moved) < lockWait:
			loop.Sleep(busyPause, ctx.Done())
		case err != nil || w.done():
			return n, err
		default:
			moved = time.Now()
		}
	}
}
