package safeguards

// The tables of passes, repairs and signals describe their jobs in short SQL scripts. This file defines the words of these scripts.
// A script chooses the ids of its jobs. The rows of a table share one database, and run one after another.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

const scriptWordsSQL = `
alter table rebase.jobs alter id restart 100;

create function plain(bigint) returns void language sql as $$ insert into rebase.jobs (id, task) values ($1, 't') $$;
create function keyed(bigint) returns void language sql as $$
  insert into rebase.jobs (id, task, idempotency_key, key_hash) values ($1, 't', 'k', 'k') $$;
create function in_sequence(bigint, any_outcome boolean = false) returns bigint
  return rebase.enqueue_waiting($1, 't', 'null', now(), 3, null, '', null, 's', null, $2);
create function after(bigint, bigint, any_outcome boolean = false) returns bigint
  return rebase.enqueue_waiting($1, 't', 'null', now(), 3, null, '', null, null, array[$2], $3);
create function family(parent bigint, child bigint) returns void language sql as $$
  insert into rebase.jobs (id, task, run_at, detailed) values ($1, 't', '9999-12-31 00:00Z', true), ($2, 't', now(), true);
  insert into rebase.details (id, parent, waits) values ($1, null, true), ($2, $1, false) $$;

create function claim(bigint) returns void language sql as $$ update rebase.jobs set status = 'running', fence = 7 where id = $1 $$;
create function ends(bigint, text) returns void language sql as $$
  update rebase.jobs set status = $2, dead = $2 = 'failed', fence = 0, finished_at = now() where id = $1 $$;
create function retry(bigint, delay interval = '0') returns void language sql as $$
  update rebase.jobs set status = 'pending', dead = false, finished_at = null, run_at = now() + $2 where id = $1 $$;
create function postpone(bigint) returns void language sql as $$ update rebase.jobs set run_at = now() + '2 days' where id = $1 $$;
create function remove(bigint) returns void language sql as $$ delete from rebase.jobs where id = $1 $$;
create function awaits(bigint, text) returns void language sql as $$
  update rebase.jobs set run_at = now() + '1 day', detailed = true where id = $1;
  insert into rebase.conditions (id, awaits, due) values ($1, $2, now() + '1 day') $$;
create function to_key(holder bigint, name text) returns boolean
  return rebase.signal_key($1, $2, 'null', 0, 't', '', 'null', null, now(), 3, null, 'k', 'k');
create function passes() returns void language sql as $$ select rebase.pass(500, '{}', 0, true) from generate_series(1, 3) $$;

create function status(bigint) returns text return (select status from rebase.jobs where id = $1);
create function due(bigint) returns boolean return (select status = 'pending' and run_at <= now() from rebase.jobs where id = $1);
create function place(bigint) returns bigint return (select place from rebase.conditions where id = $1);
create function holder() returns bigint return (select id from rebase.jobs where key_hash = 'k' and finished_at is null);
create function signals(bigint) returns text
  return (select coalesce(string_agg(name, ',' order by n), '') from rebase.steps where job = $1 and kind = 'signal');`

// withoutTriggersSQL lets the rest of a script change jobs without nudges.
const withoutTriggersSQL = `set local session_replication_role = replica; `

const clearScriptSQL = withoutTriggersSQL + `
delete from rebase.jobs; delete from rebase.nudges; delete from rebase.details; delete from rebase.conditions;
delete from rebase.dependencies; delete from rebase.steps; delete from rebase.repairs; delete from rebase.replacements`

func newScriptRig(t *testing.T) *harness.Rig {
	r := harness.NewRig(t)
	r.Exec(scriptWordsSQL)
	return r
}

// runScript runs a row of a table as a subtest, on a database that contains only the jobs of the script "given".
func runScript(t *testing.T, shared *harness.Rig, name, given string, row func(*harness.Rig)) {
	t.Run(name, func(t *testing.T) {
		r := harness.NewRigOn(t, shared.Pool)
		r.Exec(clearScriptSQL)
		r.Exec(given)
		row(r)
	})
}

// openScript runs a script in a transaction, which stays open.
func openScript(r *harness.Rig, script string) (commit func()) {
	tx := openChange(r, script)
	return func() { require.NoError(r.T, tx.Commit(r.T.Context())) }
}

func requireCondition(r *harness.Rig, condition, harm string) {
	r.T.Helper()
	require.True(r.T, harness.Ask[bool](r, `select (`+condition+`) is true`), "%s: expected %s", harm, condition)
}
