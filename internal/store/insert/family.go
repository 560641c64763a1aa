package insert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A job with children is an ordinary job that is due at the end of time, until all its children have ended (package
// passes).
//
// The jobs with keys are inserted first, all generations together, because their outcome decides the rest: a duplicate
// has no descendants, and the call fails if a new parent would lack a child. The number of statements does not depend on
// the depth. Inserting parents first could deadlock, because the order of keys would not hold across generations.

// EndOfTime is the run time of a job that is parked.
var EndOfTime = schema.LastTime

var linkColumns = keyedColumns.and(
	newColumn("drawn", "int8", func(j *Job) *int64 { return j.drawn }),
	newColumn("parent", "int8", func(j *Job) *int64 { return j.parent }),
	newColumn("waits", "bool", func(j *Job) bool { return j.isParent }),
)

const (
	drawnID = `coalesce(u.drawn, ` + nextID + `)`
	// linked selects the jobs that get a row in rebase.details.
	linked      = `u.waits or u.parent is not null`
	madeJobs    = `u join made on made.id operator(pg_catalog.=) u.id`
	intoDetails = `, linked as (
  insert into rebase.details (id, parent, waits)
  select u.id, u.parent, u.waits
  from ` + madeJobs + `
  where ` + linked + `
)`
)

// insertFamily is insertMany for jobs that can have a row in rebase.details.
var insertFamily = keyedBatch{
	columns: linkColumns,
	id:      drawnID,
	targets: keyedTargets + `, detailed`,
	values:  keyedValues + `, case when ` + linked + ` then true end`,
	also:    intoDetails,
}.forms()

// parentsSQL returns those of the jobs $1 that are unfinished. It relies on jobs_pkey.
const parentsSQL = `
select u.id
from pg_catalog.unnest((select $1::pg_catalog.int8[])) u (id)
where (select j.finished_at is null from rebase.jobs j where j.id operator(pg_catalog.=) u.id)
and ` + pg.Replan

// checkParents returns a *ReferenceError if a job names a parent that cannot wait for it.
func (s sender) checkParents(ctx context.Context, jobs []*Job) error {
	return s.checkNamed(ctx, jobs, parentsSQL, "parent", "does not exist or has ended", func(j *Job) []int64 {
		if j.parent == nil || j.isChild() {
			return nil
		}
		return []int64{*j.parent}
	})
}

const drawSQL = `select ` + nextID + ` from pg_catalog.generate_series(1, $1::pg_catalog.int4)`

// insertFamilies is insert for jobs of which some are the children of others. Siblings get their ids in the given
// order.
func (s sender) insertFamilies(ctx context.Context, jobs []*Job) error {
	ids, err := s.sortedIDs(ctx, drawSQL, len(jobs))
	if err != nil {
		return err
	}
	for i, j := range jobs {
		j.drawn = &ids[i]
		j.taken = j.Duplicate
		if j.isChild() {
			j.parent = j.childOf.drawn
		}
		if j.isParent {
			j.runAt = &EndOfTime
		}
	}
	settle(jobs)
	if slices.ContainsFunc(jobs, func(j *Job) bool { return j.hasKey() && j.isParent }) && len(where(jobs, (*Job).hasKey)) > 1 {
		err = s.insertDependentKeys(ctx, jobs)
	} else {
		_, err = s.insertKeys(ctx, jobs)
	}
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(jobs, (*Job).isMissed); i >= 0 {
		return s.refuseChild(ctx, jobs, jobs[i])
	}
	return s.insert(ctx, where(jobs, func(j *Job) bool { return !j.hasKey() }))
}

// isMissed reports whether the job is a duplicate whose parent would run without it.
func (j *Job) isMissed() bool { return j.Duplicate && j.isChild() && !j.childOf.Duplicate }

// A TakenError means that an unfinished job has the idempotency key of a child.
type TakenError struct {
	Index  int    // of the child's ancestor among the jobs of the call
	Task   string // of the child
	Holder int64  // the job that has the key; 0 if it is unknown
}

func (e *TakenError) Error() string { return "the idempotency key of a child is taken" }

// refuseChild returns the error for a child that is a duplicate. The caller must roll back.
func (s sender) refuseChild(ctx context.Context, jobs []*Job, child *Job) error {
	root := child
	for root.isChild() {
		root = root.childOf
	}
	index := slices.Index(jobs, root)
	if !child.taken {
		return &ReferenceError{index, "children", fmt.Sprintf("a child with the task %q has the idempotency key of another job of this call", child.Task)}
	}
	taken := &TakenError{Index: index, Task: child.Task}
	err := pg.Run(ctx, s.db, pg.Statement{SQL: duplicatesSQL, Args: keyColumns.arrays([]*Job{child}), Rows: pg.Scan(new(int64), &taken.Holder)})
	return cmp.Or(err, error(taken))
}

// enqueueOrUndo is enqueue in the caller's transaction, where a refused child must leave no rows. Only a call that has a
// child with a key needs the savepoint.
func (s sender) enqueueOrUndo(ctx context.Context, jobs []*Job) error {
	if !slices.ContainsFunc(jobs, func(j *Job) bool { return j.isChild() && j.hasKey() }) {
		return s.enqueue(ctx, jobs)
	}
	if err := pg.Run(ctx, s.db, pg.Statement{SQL: `savepoint rebase_family`}); err != nil {
		return err
	}
	refusal := s.enqueue(ctx, jobs)
	_, taken := errors.AsType[*TakenError](refusal)
	_, invalid := errors.AsType[*ReferenceError](refusal)
	release := pg.Statement{SQL: `release savepoint rebase_family`}
	switch {
	case taken || invalid:
		err := pg.Run(ctx, s.db, pg.Statement{SQL: `rollback to savepoint rebase_family`}, release)
		return cmp.Or(err, refusal)
	case refusal != nil: // a statement has failed, as it can in any other enqueue
		return refusal
	}
	return pg.Run(ctx, s.db, release)
}

// settle decides which jobs are duplicates, from the keys that are known to be taken. If several jobs of the call have
// one key, the first one that is made gets it.
func settle(jobs []*Job) {
	used := map[taskKey]bool{}
	for _, j := range jobs {
		j.Duplicate = j.isChild() && j.childOf.Duplicate
		if j.hasKey() && !j.Duplicate {
			j.Duplicate = j.taken || used[j.taskKey()]
			used[j.taskKey()] = true
		}
		if j.Duplicate {
			j.ID = 0
		}
	}
}

// insertKeys inserts the jobs with keys, and settles all jobs again. It reports whether the inserted rows agree with
// the result.
func (s sender) insertKeys(ctx context.Context, jobs []*Job) (agree bool, err error) {
	keyed := where(jobs, (*Job).hasKey)
	sent := where(keyed, (*Job).isNew)
	if err := s.insert(ctx, sent); err != nil {
		return false, err
	}
	for _, j := range sent {
		j.taken = j.Duplicate
	}
	made := where(sent, (*Job).isNew)
	settle(jobs)
	return slices.Equal(made, where(keyed, (*Job).isNew)), nil
}

// insertDependentKeys is insertKeys for a call in which a parent's key can decide about another key. Inserting that
// parent first would break the order of the keys, and a producer may not delete jobs. So an insert that turns out to be
// wrong is rolled back. Each repetition knows more taken keys, and one is usually enough.
func (s sender) insertDependentKeys(ctx context.Context, jobs []*Job) error {
	for sql := `savepoint rebase_keys`; ; sql = `rollback to savepoint rebase_keys` {
		if err := pg.Run(ctx, s.db, pg.Statement{SQL: sql}); err != nil {
			return err
		}
		agree, err := s.insertKeys(ctx, jobs)
		if err != nil {
			return err
		}
		if agree {
			return pg.Run(ctx, s.db, pg.Statement{SQL: `release savepoint rebase_keys`})
		}
	}
}
