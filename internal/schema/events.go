package schema

// The waits of Child.Await and Job.Select list their events; see schema/children.sql. These fragments let one statement
// read the waits of all schemas.

// Events returns the columns signals and children of the row of rebase.steps with the alias. Both are null unless the
// row is such a wait.
func (a Access) Events(alias string) string {
	if !a.readsEvents() {
		return `null::text[] as signals, null::bigint[] as children`
	}
	return alias + `.signals, ` + alias + `.children`
}

// LatestWait returns a relation with sleeps, signals and children of the latest wait of a job with a name. job and name
// are SQL expressions. It relies on the primary key.
func (a Access) LatestWait(job, name string) string {
	return `(
    select e.sleeps, ` + a.Events("e") + ` from ` + a.Rows(Steps) + ` e
    where e.job = ` + job + ` and e.kind = 'wait' and e.name = ` + name + ` order by e.n desc limit 1)`
}

func (a Access) readsEvents() bool { return a.Migrated(ForChildren) && a.Can("select", Steps) }

// Started returns the condition that the row of rebase.details with the alias is a child that ends with its parent.
func (a Access) Started(alias string) string {
	if !a.Migrated(ForChildren) || !a.Can("select", Details) {
		return `false`
	}
	return `(` + alias + `.started is true)`
}
