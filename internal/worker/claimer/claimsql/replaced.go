package claimsql

// The conditions on enqueues with Replace or Debounce that no worker has applied yet.

// replacedSQL is true if the job p has such an enqueue r. The first subquery runs once for each statement, so this
// costs nothing while there is none. The second one relies on the primary key.
func replacedSQL(condition string) string {
	return `((select exists (select from rebase.replacements)) and p.key_hash is not null and (
        select r.id
        from rebase.replacements r
        where r.task = p.task and r.key_hash = p.key_hash and ` + condition + `
        limit 1) is not null)`
}

var (
	// postponedSQL excludes a job that such an enqueue postpones. It also excludes a job that is newer than the
	// enqueue, because the older payload would otherwise run last. max_wait is not added to a time, which it could
	// overflow.
	postponedSQL = `
      and not ` + replacedSQL(`(r.id < p.id or r.postpones and r.run_at > now() and (r.max_wait is null or now() - p.created_at < r.max_wait))`)

	// currentSQL excludes a job with any such enqueue from a claim, unless replace.Replacer.BeforeClaim has just
	// brought the job up to date. Polls still find the job, so that the worker tries again.
	currentSQL = `
      and not ` + replacedSQL(`(p.id = any((select nullif(current_setting('rebase.current', true), '')::bigint[])::bigint[])) is not true`)
)
