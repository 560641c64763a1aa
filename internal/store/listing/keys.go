package listing

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A redrive gives each idempotency key to one job: to the unfinished job that has it, or else to the selected job with
// the smallest id. The choice precedes the changes, because a worker can free the key between two batches. The order
// of the listing cannot replace it, because a job that fails again moves to the end of that order.

// Keys contains these choices. The zero value has none.
type Keys struct {
	Order []int64 // if set, a free key goes to the first of these jobs that has it, and not to the oldest

	jobs   map[int64]keyedJob
	owners map[key]int64
	held   map[int64]Left // see Holds
}

type key struct{ task, hash string }

type keyedJob struct {
	key        key
	holder     int64 // the unfinished job with the key, or 0
	inSequence bool
}

// keyColumns returns the columns of a keyedJob. They rely on jobs_key and on the primary key of the conditions.
func keyColumns(a schema.Access) string {
	return `j.task, case when j.finished_at is not null then encode(j.key_hash, 'base64') end,
  (select k.id from rebase.jobs k
    where k.task = j.task and k.key_hash = j.key_hash and k.finished_at is null and k.key_hash is not null),
  case when ` + schema.Detailed + ` then (select c.sequence is not null from ` + a.Rows(schema.Conditions) + ` c where c.id = j.id) end`
}

func readKeyed(rows pgx.Rows, first int) (j keyedJob, err error) {
	r := pg.NewRow(rows, first)
	j.key.task = r.Text(nil)
	j.key.hash = r.Text(nil)
	j.holder = r.Int()
	j.inSequence = r.Bool()
	return j, r.Err
}

// Choose assigns the keys of the finished jobs that the filter selects. The choices of earlier calls remain.
func (k *Keys) Choose(ctx context.Context, pool pg.Pool, f *Filter, from *Place) error {
	access, err := schema.AccessOf(ctx, pool)
	if err != nil {
		return err
	}
	if k.jobs == nil {
		k.jobs = map[int64]keyedJob{}
		k.owners = map[key]int64{}
		k.held = map[int64]Left{}
	}
	oldest, holders := map[key]int64{}, map[key]int64{}
	for row, err := range Read(ctx, pool, f, from, Reader[keyedJob]{Size: stretch, Columns: keyColumns(access), Read: readKeyed}) {
		if err != nil {
			return err
		}
		id, j := row.Place.ID, row.Job
		if j.key.hash == "" {
			continue
		}
		k.jobs[id] = j
		oldest[j.key] = min(id, cmp.Or(oldest[j.key], id))
		if j.holder != 0 {
			holders[j.key] = j.holder
		}
	}
	for _, id := range k.Order {
		if j, ok := k.jobs[id]; ok {
			k.owners[j.key] = cmp.Or(k.owners[j.key], holders[j.key], id)
		}
	}
	for key, id := range oldest {
		k.owners[key] = cmp.Or(k.owners[key], holders[key], id)
	}
	return nil
}

// Chosen reports whether the key of a job has been assigned.
func (k *Keys) Chosen(id int64) bool { return k.owners[k.jobs[id].key] != 0 }

// Leaves reports whether the key of a job belongs to another job.
func (k *Keys) Leaves(id int64) (Left, bool) {
	owner := k.owners[k.jobs[id].key]
	return k.TakenBy(id, owner), owner != 0 && owner != id
}

// Holds reports whether a forecast has found that a job must follow one that awaits its turn. A call of Redrive cannot
// find that by itself if the other job has another status.
func (k *Keys) Holds(id int64) (Left, bool) {
	l, held := k.held[id]
	return l, held
}

// TakenBy describes a job whose key the other job has.
func (k *Keys) TakenBy(id, other int64) Left {
	return Left{ID: id, Cause: KeyTaken, Other: other, InSequence: k.jobs[id].inSequence}
}

type keysKey struct{}

// WithKeys returns a context in which several calls of Redrive share their choices, and so act as one.
func WithKeys(ctx context.Context, k *Keys) context.Context {
	return context.WithValue(ctx, keysKey{}, k)
}

// KeysOf returns the keys of WithKeys, or new ones.
func KeysOf(ctx context.Context) *Keys {
	if k, ok := ctx.Value(keysKey{}).(*Keys); ok {
		return k
	}
	return new(Keys)
}
