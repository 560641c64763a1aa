// Package evidence finds the successes that dead letters need. Redrive leaves a dead letter if a newer job with its key
// has succeeded, so one such success must stay as long as the dead letter does. Otherwise Redrive would run an old
// payload. The newest success of a key supersedes the same dead letters as the older ones.
//
// No index has the keys of finished jobs. So retention and DeleteAll read the dead letters once for many successes, and
// compare digests of their keys.
package evidence

import (
	"context"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

const (
	// digestSQL is a digest of the task and the key of the job j, or 0 if it has none. Redrive does not search for the
	// key of a slot. Two keys of a search have the same digest with a probability of 3 in 10,000,000,000.
	digestSQL = `coalesce(case when j.slot is null then hashtextextended(encode(j.key_hash, 'hex') || j.task, 0) end, 0)`

	// SuccessDigestSQL is digestSQL if the job j has succeeded, and otherwise 0.
	SuccessDigestSQL = `case when j.status = 'succeeded' then ` + digestSQL + ` else 0 end`

	// pageRows is the number of jobs that one statement reads.
	pageRows = 10_000
)

// DeadKeysSQL relies on jobs_dead.
const DeadKeysSQL = `
select j.finished_at, j.id, ` + digestSQL + `
from rebase.jobs j
where j.dead and j.finished_at > $1::timestamptz
order by j.finished_at
fetch first ($2::bigint) rows with ties`

// ReadDead calls visit for the next dead letters that have keys and ended after the time. It returns the time for the next
// call, or zero after the last dead letter.
func ReadDead(read func(pg.Statement) error, after time.Time, visit func(id, digest int64)) (next time.Time, err error) {
	var id, digest int64
	n := 0
	each := pg.Each(func() {
		n++
		if digest != 0 {
			visit(id, digest)
		}
	}, &next, &id, &digest)
	err = read(pg.Statement{SQL: DeadKeysSQL, Args: []any{after, pageRows}, Rows: each})
	if n < pageRows {
		return time.Time{}, err
	}
	return next, err
}

// A Guard judges the successes of one deletion, which may consist of many batches. The zero value is ready to use.
type Guard struct {
	dead   map[int64][]int64 // the dead letters, by digest; nil until the first success with a key
	newest map[int64]int64   // by digest, the newest doubtful success so far
}

// successesSQL relies on the primary key.
const successesSQL = `
select j.id, ` + SuccessDigestSQL + `
from unnest($1::bigint[]) i (id)
cross join lateral (select p.id, p.status, p.task, p.key_hash, p.slot from rebase.jobs p where p.id = i.id limit 1) j
where j.status = 'succeeded' and j.key_hash is not null`

// Doubtful returns those of the jobs that a dead letter may need. The others can be deleted.
func (g *Guard) Doubtful(ctx context.Context, pool pg.Pool, ids []int64) ([]int64, error) {
	digests, err := g.doubtful(ctx, pool, ids)
	return slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { return digests[id] == 0 }), err
}

// doubtful returns the digests of these jobs, by their ids.
func (g *Guard) doubtful(ctx context.Context, pool pg.Pool, ids []int64) (map[int64]int64, error) {
	digests := map[int64]int64{}
	for page := range slices.Chunk(ids, pageRows) {
		var id, digest int64
		each := pg.Each(func() { digests[id] = digest }, &id, &digest)
		if err := pool.Read(ctx, pg.Statement{SQL: successesSQL, Args: []any{page}, Rows: each}); err != nil {
			return nil, err
		}
	}
	if len(digests) > 0 && g.dead == nil {
		if err := g.readDead(ctx, pool); err != nil {
			return nil, err
		}
	}
	for id, digest := range digests {
		if slices.ContainsFunc(g.dead[digest], func(dead int64) bool { return dead < id }) {
			g.newest[digest] = max(g.newest[digest], id)
		} else {
			delete(digests, id)
		}
	}
	return digests, nil
}

func (g *Guard) readDead(ctx context.Context, pool pg.Pool) (err error) {
	dead := map[int64][]int64{}
	read := func(st pg.Statement) error { return pool.Read(ctx, st) }
	add := func(id, digest int64) { dead[digest] = append(dead[digest], id) }
	var after time.Time
	for more := true; more; more = !after.IsZero() {
		if after, err = ReadDead(read, after, add); err != nil {
			return err
		}
	}
	g.dead = dead
	g.newest = map[int64]int64{}
	return nil
}

// stayingSQL returns the successes $1 whose dead letters $2 have not been deleted, and have not succeeded. A dead letter
// that was redriven can fail again. It relies on the primary key.
const stayingSQL = `
select i.success, min(i.dead)
from unnest($1::bigint[], $2::bigint[]) i (success, dead)
where (select p.status <> 'succeeded' from rebase.jobs p where p.id = i.dead)
group by i.success`

// Needed returns those of the jobs that must stay if all others are deleted, each with a dead letter that needs it.
func (g *Guard) Needed(ctx context.Context, pool pg.Pool, ids []int64) (map[int64]int64, error) {
	digests, err := g.doubtful(ctx, pool, ids)
	if err != nil || len(digests) == 0 {
		return nil, err
	}
	deleted := slices.Sorted(slices.Values(ids))
	var successes, deadLetters []int64
	for id, digest := range digests {
		if id != g.newest[digest] {
			continue
		}
		for _, dead := range g.dead[digest] {
			if _, goes := slices.BinarySearch(deleted, dead); dead < id && !goes {
				successes = append(successes, id)
				deadLetters = append(deadLetters, dead)
			}
		}
	}
	needed := map[int64]int64{}
	var id, dead int64
	each := pg.Each(func() { needed[id] = dead }, &id, &dead)
	return needed, pool.Read(ctx, pg.Statement{SQL: stayingSQL, Args: []any{successes, deadLetters}, Rows: each})
}
