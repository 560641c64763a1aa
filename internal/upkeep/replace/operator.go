package replace

import (
	"context"
	"encoding/hex"
	"log/slog"
	"sync"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// An Operator applies rows before an operation, so that the operation selects and changes jobs with their newest
// fields.
type Operator struct {
	Pool   pg.Pool
	Log    *slog.Logger
	Notify int32      // the NotifyMode
	Wake   func()     // wakes the workers of this process, because jobs may be due
	Warned *sync.Once // logs the warning about a role that cannot read the rows
}

// keyOfSQL relies on the primary key.
const keyOfSQL = `select j.task, coalesce(encode(j.key_hash, 'hex'), ''), j.status = 'running' from rebase.jobs j where j.id = $1::bigint`

// Job applies the rows of a job's key. If they belong to the job and it is locked, Job waits as long as an operation
// does. It returns the access that it has read, and reports whether rows may remain because the job was running.
func (o Operator) Job(ctx context.Context, id int64) (a schema.Access, running bool, err error) {
	var task, hash string
	err = o.Pool.Read(ctx, a.Read(), pg.Statement{SQL: keyOfSQL, Args: []any{id}, Rows: pg.Scan(&task, &hash, &running)})
	if err != nil || hash == "" {
		return a, false, err
	}
	return a, running, pg.Patiently(func() error { return o.apply(ctx, DB{Access: a, awaited: id}, task, hash) })
}

const cancelSQL = `select rebase.cancel_replacements(` + listing.Locked + `, $1::text, $2::jsonb, $3::boolean)`

// Selected applies the rows of all keys that the filter may select. An operation that ends jobs must send the returned
// statements after it has locked them. They delete the remaining rows of these jobs if the filter also selects the
// rows. stale are the pending jobs whose rows remain, because the jobs were locked.
func (o Operator) Selected(ctx context.Context, f *listing.Filter) (cancel []pg.Statement, stale []int64, err error) {
	var a schema.Access
	if err := o.Pool.Read(ctx, a.Read()); err != nil {
		return nil, nil, err
	}
	if a.HasFunction(schema.ApplyReplacements) {
		// The job that follows a running one has the same key, but not its status, id, error, payload, family or
		// sequence. The command line adds the ids of its preview to the other fields.
		onlyIDs := f.IDs != nil && f.Task == "" && f.Lane == "" && f.Meta == nil
		onlyThisJob := onlyIDs || f.Status != "" || f.Error != "" || f.Payload != "" || f.Parent != 0 || f.Family != 0 || f.Sequence != ""
		followers := f.KeyHash != nil || !onlyThisJob
		cancel = []pg.Statement{{SQL: cancelSQL, Args: []any{f.Lane, f.Meta, followers}}}
	}
	db := DB{Access: a, missed: func(job int64) { stale = append(stale, job) }}
	err = o.apply(ctx, db, f.Task, hex.EncodeToString(f.KeyHash))
	return cancel, stale, err
}

func (o Operator) apply(ctx context.Context, db DB, task, hash string) error {
	db.Round = o.Pool.Try
	db.Notify = o.Notify
	switch a := db.Access; {
	case !a.Has(schema.Replacements) || !a.CanChangeJobs():
		return nil
	case !a.Can("select", schema.Replacements) || !a.Can("select", schema.Claims):
		o.Warned.Do(func() {
			o.Log.Warn(o.Pool.Schema.SQL("rebase: the role cannot read rebase.replacements or rebase.claims; operations ignore enqueues that replace jobs"))
		})
		return nil
	case !a.HasFunction(schema.ApplyReplacements) && !a.Can("update delete", schema.Replacements):
		return o.warn(ctx)
	}
	var once sync.Once
	n, err := db.All(ctx, task, hash, func(task string, err error) { once.Do(func() { logRejection(o.Log, task, err) }) })
	if n > 0 {
		o.Wake()
	}
	return err
}

// warn logs that the operation ignores rows, if there are any.
func (o Operator) warn(ctx context.Context) error {
	var found bool
	err := o.Pool.Read(ctx, pg.Statement{SQL: WaitingSQL, Rows: pg.Scan(&found)})
	if found {
		o.Log.Warn("rebase: an operation ignores enqueues that replace jobs, because the schema is not migrated")
	}
	return err
}
