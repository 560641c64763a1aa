package schema_test

// Enqueueing from SQL, and the gate that every enqueue checks. A session that listens and holds
// the shared lock of a task's bucket simulates a worker that sleeps.

import (
	"context"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// advisoryLocks counts the advisory locks that any session of this database holds.
func advisoryLocks(d *harness.Rig) int {
	d.T.Helper()
	return harness.Ask[int](d, `select count(*) from pg_locks where locktype = 'advisory'
		and database = (select oid from pg_database where datname = current_database())`)
}

// everyWay makes one job of the task in every way there is.
func everyWay(d *harness.Rig, task string) map[string]func() {
	tx := func(f func(pgx.Tx) error) {
		d.T.Helper()
		require.NoError(d.T, pgx.BeginFunc(d.T.Context(), d.Pool, f))
	}
	return map[string]func(){
		"pool": func() { d.Offer(task, nil) },
		"tx": func() {
			tx(func(tx pgx.Tx) error { _, err := d.Q.EnqueueTx(d.T.Context(), tx, task, nil, nil); return err })
		},
		"many": func() {
			_, err := d.Q.EnqueueMany(d.T.Context(), []rebase.Item{{Task: task}, {Task: task}})
			require.NoError(d.T, err)
		},
		"sql": func() { d.Exec(`select rebase.enqueue($1)`, task) },
		"sql, many": func() {
			d.Exec(`select rebase.enqueue_many(jsonb_build_array(jsonb_build_object('task', $1::text)))`, task)
		},
	}
}

// Enqueueing notifies if a worker of the task sleeps, and otherwise not.
func TestAnEnqueueNotifiesOnlyIfAWorkerSleeps(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	// A task of another bucket.
	other := harness.Ask[string](d, `select 'u' || i from generate_series(1, 1000) i where hashtext('u' || i) & 15 <> hashtext('t') & 15 limit 1`)
	awake, asleep := d.Listen(), d.Listen()
	for way, enqueue := range everyWay(d, "t") {
		enqueue()
		require.Empty(t, d.Heard(awake), way)
	}
	_, err := asleep.Exec(t.Context(), `select pg_advisory_lock_shared(7236, hashtext('t') & 15)`)
	require.NoError(t, err)
	for way, enqueue := range everyWay(d, "t") {
		enqueue()
		require.Equal(t, []string{"t:t"}, d.Heard(awake), way)
	}
	for way, enqueue := range everyWay(d, other) {
		enqueue()
		require.Empty(t, d.Heard(awake), way)
	}
	require.Equal(t, 1, advisoryLocks(d), "the sleeper's")
}

// A rolled-back enqueue and a duplicate send no notification; a batch notifies once for each
// task.
func TestOneNotificationForEachTaskThatGotAJob(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	conn := d.Listen("a", "b", "c", "k")
	items := []rebase.Item{{Task: "a"}, {Task: "b"}, {Task: "a"}, {Task: "c"}, {Task: "b"}, {Task: "k", Options: harness.Keyed("k")}}
	d.Offer("k", harness.Keyed("k"))
	require.Equal(t, []string{"t:k"}, d.Heard(conn))
	_, err := d.Q.EnqueueMany(t.Context(), items)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"t:a", "t:b", "t:c"}, d.Heard(conn))
	d.Exec(`select rebase.enqueue_many('[{"task": "a"}, {"task": "a"}, {"task": "b"}, {"task": "k", "idempotency_key": "k"}]')`)
	require.ElementsMatch(t, []string{"t:a", "t:b"}, d.Heard(conn))
	d.Offer("k", harness.Keyed("k"))
	d.Exec(`select rebase.enqueue('k', idempotency_key => 'k')`)
	tx := d.Begin(pgx.TxOptions{})
	_, err = d.Q.EnqueueManyTx(t.Context(), tx, items)
	require.NoError(t, err)
	require.NoError(t, tx.Rollback(t.Context()))
	require.Empty(t, d.Heard(conn))
}

// Always does not check the gate, Never sends no notification.
func TestAlwaysAndNeverAskNobody(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	conn := d.Listen()
	enqueue := func(mode rebase.NotifyMode) []string {
		q := harness.NewRigWith(t, d.Pool, &rebase.Options{Notify: mode}).Q
		_, err := q.Enqueue(t.Context(), "t", nil, nil)
		require.NoError(t, err)
		_, err = q.EnqueueMany(t.Context(), []rebase.Item{{Task: "a"}, {Task: "b"}, {Task: "a"}})
		require.NoError(t, err)
		return slices.Sorted(slices.Values(d.Heard(conn)))
	}
	require.Equal(t, []string{"t:a", "t:b", "t:t"}, enqueue(rebase.Always))
	require.Empty(t, enqueue(rebase.Gated))
	_, err := conn.Exec(t.Context(), `select pg_advisory_lock_shared(7236, i) from generate_series(0, 15) i`)
	require.NoError(t, err)
	require.Empty(t, enqueue(rebase.Never))
	require.Equal(t, []string{"t:a", "t:b", "t:t"}, enqueue(rebase.Gated))
}

// Retry, Redrive and ResumeTask also make jobs pending, and check the gate as well.
func TestRetryRedriveAndResumeWakeASleeper(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	conn := d.Listen("t")
	id := d.Offer("t", nil).ID
	d.Ended(id, rebase.StatusFailed)
	require.Equal(t, []string{"t:t"}, d.Heard(conn))
	require.NoError(t, d.Q.Retry(t.Context(), id))
	require.Equal(t, []string{"t:t"}, d.Heard(conn), "retry")
	require.Error(t, d.Q.Retry(t.Context(), id))
	require.Empty(t, d.Heard(conn), "a retry that did nothing")
	d.Ended(id, rebase.StatusFailed)
	_, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, []string{"t:t"}, d.Heard(conn), "redrive")
	require.NoError(t, d.Q.PauseTask(t.Context(), "t"))
	require.Equal(t, []string{"l:t"}, d.Heard(conn), "pause")
	require.NoError(t, d.Q.ResumeTask(t.Context(), "t"))
	require.Equal(t, []string{"t:t", "l:t"}, d.Heard(conn), "resume")
}

// Rebase.enqueue takes what Enqueue takes, and answers null for a duplicate.
func TestEnqueueInSQL(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	id := harness.Ask[int64](d, `select rebase.enqueue('t', '{"a": [1, null]}', delay => '1 h', max_attempts => 5, idempotency_key => 'k', lane => 'l', meta => '{"m": "n"}')`)
	require.True(t, harness.Ask[bool](d, `select payload = '{"a": [1, null]}' and run_at - created_at = interval '1 h' and max_attempts = 5 and lane = 'l'
		and idempotency_key = 'k' and meta = '{"m": "n"}' and status = 'pending' from rebase.jobs where id = $1`, id))
	require.Nil(t, harness.Ask[*int64](d, `select rebase.enqueue('t', idempotency_key => 'k')`))
	require.True(t, d.Offer("t", harness.Keyed("k")).Duplicate, "both sides mean the same key")
	d.Offer("t", harness.Keyed("ключ"))
	require.Nil(t, harness.Ask[*int64](d, `select rebase.enqueue('t', idempotency_key => 'ключ')`))
	plain := harness.Ask[int64](d, `select rebase.enqueue('t')`)
	nulls := harness.Ask[int64](d, `select rebase.enqueue('t', null, null, null, null, null, null, null)`)
	empty := harness.Ask[int64](d, `select rebase.enqueue('t', idempotency_key => '')`)
	at := harness.Ask[int64](d, `select rebase.enqueue('t', run_at => '2031-01-01 00:00Z')`)
	require.True(t, harness.Ask[bool](d, `select run_at = '2031-01-01 00:00Z' from rebase.jobs where id = $1`, at))
	require.Equal(t, 3, harness.Ask[int](d, `select count(*) from rebase.jobs where id = any($1) and payload = 'null' and run_at = created_at
		and max_attempts = 3 and lane = '' and idempotency_key is null and key_hash is null and meta is null`, []int64{plain, nulls, empty}))
	_, err := d.Pool.Exec(t.Context(), `select rebase.enqueue('t', run_at => 'infinity')`)
	harness.RequireState(t, err, "23514")
	require.ErrorContains(t, err, "jobs_run_at")
	_, err = d.Pool.Exec(t.Context(), `select rebase.enqueue(null)`)
	harness.RequireState(t, err, "23502")
}

// Rebase.enqueue_many answers in the order of its items, null for duplicates.
func TestEnqueueManyInSQL(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	ids := harness.List[*int64](d, `select id from rebase.enqueue_many('[
		{"task": "b", "payload": 1, "idempotency_key": "k"}, {"task": "a", "payload": [2], "delay": "1 h", "lane": "l", "max_attempts": 9, "meta": {"m": "n"}},
		{"task": "b", "payload": 3, "idempotency_key": "k"}, {"task": "a", "run_at": "2031-01-01T00:00:00Z"}]') order by ord`)
	require.Len(t, ids, 4)
	require.Nil(t, ids[2])
	require.Equal(t, []int64{*ids[0], *ids[1], *ids[3]}, harness.List[int64](d, `select id from rebase.jobs order by payload <> '1', payload <> '[2]'`))
	require.True(t, harness.Ask[bool](d, `select run_at - created_at = interval '1 h' and lane = 'l' and max_attempts = 9 and meta = '{"m": "n"}'
		and payload = '[2]' from rebase.jobs where id = $1`, *ids[1]))
	require.True(t, harness.Ask[bool](d, `select run_at = '2031-01-01 00:00Z' and payload = 'null' and max_attempts = 3 from rebase.jobs where id = $1`, *ids[3]))
	require.Empty(t, harness.List[*int64](d, `select id from rebase.enqueue_many('[]')`))
}

// The objects can have the options of Go for a key that is taken. The rows are in the order of the objects, also from the tenth on.
func TestEnqueueManyInSQLReplacesDebouncesAndKeepsKeys(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	rows := harness.List[[]*int64](d, `select array[ord, id] from rebase.enqueue_many('[
		{"task": "t", "payload": 1, "idempotency_key": "r", "replace": true, "delay": "1 hour"},
		{"task": "t", "payload": 2, "idempotency_key": "d", "debounce": "1 hour"},
		{"task": "t", "payload": 3, "idempotency_key": "u", "unique_for": "1 hour"},
		{"task": "t", "payload": 4, "idempotency_key": "u", "unique_for": "1 hour"},
		{"task": "t", "payload": 5, "idempotency_key": "d", "debounce": "1 hour", "max_wait": "0"},
		{"task": "t", "payload": 6, "idempotency_key": "r", "replace": true},
		{"task": "t", "payload": 7, "idempotency_key": "r", "replace": false},
		{"task": "a"}, {"task": "a"}, {"task": "a"}, {"task": "a"}, {"task": "a"}]')`)
	require.Len(t, rows, 12)
	for i, row := range rows {
		require.EqualValues(t, i+1, *row[0])
		require.Equal(t, i == 3 || i == 6, row[1] == nil, "object %d", i+1)
	}
	require.Equal(t, []int64{*rows[0][1], *rows[1][1]}, []int64{*rows[5][1], *rows[4][1]}, "the ids of the jobs that have the keys")
	require.Equal(t, 8, d.Jobs())
	require.Equal(t, 3, d.Drain(map[string]rebase.Handler{"t": harness.Succeed}))
	require.Equal(t, []string{"3", "5", "6"}, harness.List[string](d, `select payload::text from rebase.jobs where status = 'succeeded' order by 1`))
	require.Equal(t, []*int64{nil}, harness.List[*int64](d, `select id from rebase.enqueue_many('[{"task": "t", "idempotency_key": "u", "unique_for": "1 hour"}]')`))
}

// The same combinations are errors in Go. No object of the array becomes a job.
func TestEnqueueManyInSQLRefusesOptionsThatExcludeEachOther(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for _, options := range []string{
		`"idempotency_key": "k", "replace": true, "unique_for": "1 hour"`, `"idempotency_key": "k", "debounce": "1 s", "unique_for": "1 hour"`,
		`"idempotency_key": "k", "replace": true, "max_wait": "1 hour"`, `"idempotency_key": "k", "debounce": "1 s", "delay": "1 s"`,
		`"idempotency_key": "k", "debounce": "1 s", "run_at": "2031-01-01T00:00:00Z"`, `"replace": true`, `"debounce": "1 s"`, `"unique_for": "1 s"`,
	} {
		_, err := d.Pool.Exec(t.Context(), `select rebase.enqueue_many('[{"task": "a"}, {"task": "t", `+options+`}]')`)
		harness.RequireState(t, err, "22023")
	}
	require.Zero(t, d.Jobs())
}

func TestTheTimesOfDebounceAndEnqueueForInSQLAreRequired(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for _, call := range []string{`debounce('t', 'k', null)`, `debounce('t', 'k', '-1 hour')`, `enqueue_for('t', 'k', null)`, `enqueue_for('t', 'k', '-1 hour')`} {
		_, err := d.Pool.Exec(t.Context(), `select rebase.`+call)
		harness.RequireState(t, err, "22023")
	}
	require.Zero(t, d.Jobs())
}

// A role that may call the functions needs no right to the tables; others may not.
func TestARoleMayBeAllowedToEnqueueAndNothingElse(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	role := fmt.Sprintf("rebase_test_role_%d", mathrand.Uint32())
	d.Exec(`create role ` + role)
	t.Cleanup(func() {
		_, _ = d.Pool.Exec(context.Background(), `drop owned by `+role+`; drop role `+role, pgx.QueryExecModeSimpleProtocol)
	})
	as := func(sql string) error {
		return pgx.BeginFunc(t.Context(), d.Pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(t.Context(), `set local role `+role+`; `+sql, pgx.QueryExecModeSimpleProtocol)
			return err
		})
	}
	d.Exec(`grant usage on schema rebase to ` + role)
	harness.RequireState(t, as(`select rebase.enqueue('t')`), "42501")
	harness.RequireState(t, as(`select rebase.enqueue_many('[{"task": "t"}]')`), "42501")
	d.Exec(`grant execute on function rebase.enqueue, rebase.enqueue_many to ` + role)
	require.NoError(t, as(`select rebase.enqueue('t')`))
	require.NoError(t, as(`select rebase.enqueue_many('[{"task": "t"}]')`))
	harness.RequireState(t, as(`select * from rebase.jobs`), "42501")
	require.Equal(t, 2, d.Jobs())
}

// In a trigger, with savepoints and failing statements: one job for each row that
// stays, and no advisory lock left.
func TestATriggerThatEnqueuesLeavesNoLockBehind(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.Exec(`create table orders (id int primary key, total int check (total > 0))`)
	d.Exec(`create function ordered() returns trigger language plpgsql as $$ begin
		perform rebase.enqueue('ordered', jsonb_build_object('id', new.id), idempotency_key => new.id::text); return new; end $$`)
	d.Exec(`create trigger ordered after insert on orders for each row execute function ordered()`)
	tx := d.Begin(pgx.TxOptions{})
	must := func(sql string) {
		t.Helper()
		_, err := tx.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	must(`insert into orders values (1, 10), (2, 20)`)
	must(`savepoint one`)
	must(`insert into orders values (3, 30)`)
	must(`rollback to one`)
	_, err := tx.Exec(t.Context(), `insert into orders values (4, 40), (1, 10)`) // the second row fails after the first one's trigger, or before
	harness.RequireState(t, err, "23505")
	must(`rollback to one`)
	_, err = tx.Exec(t.Context(), `select rebase.enqueue('ordered'), 1 / (total - 10) from orders`)
	harness.RequireState(t, err, "22012")
	must(`rollback to one`)
	require.Zero(t, advisoryLocks(d))
	must(`insert into orders values (5, 50)`)
	require.NoError(t, tx.Commit(t.Context()))
	require.Equal(t, []int{1, 2, 5}, harness.List[int](d, `select (payload -> 'id')::int from rebase.jobs order by 1`))
	require.Zero(t, advisoryLocks(d))
}

// Statements that are cancelled at any moment leave no advisory lock.
func TestCancelledStatementsLeaveNoLockBehind(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	held := d.Begin(pgx.TxOptions{}) // some of them wait for this one's key
	_, err := d.Q.EnqueueTx(t.Context(), held, "t", nil, harness.Keyed("held"))
	require.NoError(t, err)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for i := range 40 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(mathrand.N(4000))*time.Microsecond)
				items := []rebase.Item{{Task: "t"}, {Task: "u"}, {Task: "t", Options: harness.Keyed("held")}}[:1+i%3]
				_ = pgx.BeginFunc(ctx, d.Pool, func(tx pgx.Tx) error { // fails or not, whenever its time is up
					_, err := d.Q.EnqueueManyTx(ctx, tx, items)
					return err
				})
				cancel()
			}
		})
	}
	wg.Wait()
	require.Eventually(t, func() bool { return advisoryLocks(d) == 0 }, harness.Patience, 10*time.Millisecond)
	conn := d.Begin(pgx.TxOptions{}) // statement_timeout cancels on the server, and the session lives
	for range 20 {
		_, err := conn.Exec(t.Context(), `savepoint s; set local statement_timeout = 5;
			select rebase.enqueue('t') from generate_series(1, 100000)`, pgx.QueryExecModeSimpleProtocol)
		harness.RequireState(t, err, "57014")
		require.Zero(t, advisoryLocks(d))
		_, err = conn.Exec(t.Context(), `rollback to s`)
		require.NoError(t, err)
	}
}

// An enqueue that never notifies can be part of a two-phase commit, and a session that
// prepares holds no lock of ours.
func TestNeverAllowsTwoPhaseCommit(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	if harness.Ask[string](d, `show max_prepared_transactions`) == "0" {
		require.Empty(t, os.Getenv("REBASE_TEST_REQUIRE_ALL"), "the server must allow prepared transactions")
		t.Skip("the server allows no prepared transactions")
	}
	q := harness.NewRigWith(t, d.Pool, &rebase.Options{Notify: rebase.Never}).Q
	d.Listen("t") // a worker sleeps
	conn, err := d.Pool.Acquire(t.Context())
	require.NoError(t, err)
	defer conn.Release()
	tx, err := conn.Begin(t.Context())
	require.NoError(t, err)
	_, err = q.EnqueueManyTx(t.Context(), tx, []rebase.Item{{Task: "t"}, {Task: "t", Options: harness.Keyed("k")}})
	require.NoError(t, err)
	name := fmt.Sprintf("rebase_test_%d", mathrand.Uint64())
	_, err = tx.Exec(t.Context(), `prepare transaction '`+name+`'`)
	require.NoError(t, err)
	require.Zero(t, d.Jobs())
	d.Exec(`commit prepared '` + name + `'`)
	require.Equal(t, 2, d.Jobs())
}

// A job that a worker could not read again is refused, by either function: a row like that
// would stop the claims of all workers.
func TestEnqueueInSQLRefusesWhatNobodyCouldRead(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	for bad, state := range map[string]string{
		`payload => ('[' || repeat('1e131071,', 9000) || '1]')::jsonb`: "54000",
		`payload => ('[' || repeat('1e131071,', 8) || '1]')::jsonb`:    "54000",
		`payload => to_jsonb(repeat('x', 1048576))`:                    "54000",
		`meta => '[1]'`:      "22023",
		`meta => '"text"'`:   "22023",
		`meta => 'null'`:     "22023",
		`meta => '{"a": 1}'`: "22023",
		`meta => jsonb_build_object('a', repeat('x', 16384))`: "54000",
	} {
		_, err := d.Pool.Exec(t.Context(), `select rebase.enqueue('t', `+bad+`)`)
		harness.RequireState(t, err, state)
		name, value, _ := strings.Cut(bad, " => ")
		_, err = d.Pool.Exec(t.Context(), `select rebase.enqueue_many(jsonb_build_array(jsonb_build_object('task', 't', '`+name+`', `+value+`::jsonb)))`)
		if bad != `meta => 'null'` { // as a field of an object it is no meta
			harness.RequireState(t, err, state)
		}
	}
	long := strings.Repeat("x", 256)
	for _, bad := range []struct {
		task, lane  string
		maxAttempts int
		want        string
	}{
		{"", "", 1, "task: it has 0 bytes, and must have 1 to 255"},
		{long, "", 1, "task: it has 256 bytes, and must have 1 to 255"},
		{strings.Repeat("ä", 128), "", 1, "task: it has 256 bytes, and must have 1 to 255"},
		{"t", long, 1, "lane: it has 256 bytes, and may have 255"},
		{"t", "", 0, "max_attempts: it is 0"},
		{"t", "", -1, "max_attempts: it is -1"},
	} {
		_, err := d.Pool.Exec(t.Context(), `select rebase.enqueue($1, lane => $2, max_attempts => $3)`, bad.task, bad.lane, bad.maxAttempts)
		harness.RequireState(t, err, "22023")
		require.ErrorContains(t, err, bad.want)
		_, err = d.Pool.Exec(t.Context(), `select rebase.enqueue_many(jsonb_build_array(jsonb_build_object('task', $1::text, 'lane', $2::text, 'max_attempts', $3::int)))`,
			bad.task, bad.lane, bad.maxAttempts)
		harness.RequireState(t, err, "22023")
	}
	d.Exec(`select rebase.enqueue($1, lane => $1, max_attempts => 1)`, long[1:])
	d.Exec(`delete from rebase.jobs`)
	for _, control := range []string{"\t", "\n", "\x01", "\x1f", "\x7f", "\u0080", "\u009f"} {
		_, err := d.Q.Enqueue(t.Context(), "a"+control+"b", nil, nil)
		require.ErrorContains(t, err, "control character", "as in Go")
		_, err = d.Pool.Exec(t.Context(), `select rebase.enqueue($1)`, "a"+control+"b")
		harness.RequireState(t, err, "22023")
		require.ErrorContains(t, err, "task: it has a control character")
		_, err = d.Pool.Exec(t.Context(), `select rebase.enqueue_many(jsonb_build_array(jsonb_build_object('task', $1::text)))`, "a"+control+"b")
		harness.RequireState(t, err, "22023")
	}
	for _, task := range []string{" ", "\u00a0", "\u200b", "äöü 任務 🚀", `a\tb`} {
		d.Exec(`select rebase.enqueue($1)`, task)
		d.Exec(`delete from rebase.jobs where task = $1`, task)
		d.Offer(task, nil)
		d.Exec(`delete from rebase.jobs where task = $1`, task)
	}
	_, err := d.Pool.Exec(t.Context(), `select rebase.enqueue('t', ('[' || repeat('1,', 399999) || '1]')::jsonb)`) // 800 kB without the blanks
	require.ErrorContains(t, err, "as PostgreSQL prints it, with blanks behind commas and colons")
	require.LessOrEqual(t, d.Jobs(), 1)
	d.Exec(`select rebase.enqueue('t', payload => to_jsonb(repeat('x', 1048574)), meta => '{}')`)
}

// Of a reason given in SQL as much is kept as of one given in Go.
func TestCancelInSQLCapsItsReason(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	id := d.Offer("t", nil).ID
	d.Exec(`select from rebase.cancel($1, repeat('ä', 4001))`, id)
	require.True(t, harness.Ask[bool](d, `select last_error = repeat('ä', 4000) and history -> 0 ->> 'error' = repeat('ä', 500) from rebase.jobs`))
}

// An SQL function is planned for each call. A default that the planner evaluates counts the plans.
func TestEnqueueInSQLIsNotPlannedForEachCall(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRigOn(t, pgtest.Empty(t))
	d.MigrateTo(3)
	d.Exec(`create sequence plans`)
	d.Exec(`create function planned() returns int language plpgsql immutable as $$ begin return nextval('public.plans'); end $$`)
	d.Exec(`alter table rebase.jobs add column plan int default planned()`)
	plans := func() int {
		before := harness.Ask[int](d, `select nextval('plans')`)
		d.Exec(`do $$ begin for i in 1..100 loop perform rebase.enqueue('t'); end loop; end $$`)
		return harness.Ask[int](d, `select nextval('plans')`) - before - 1
	}
	d.Exec(`grant execute on function rebase.enqueue to pg_monitor`)
	const grants = `select proacl::text from pg_proc where proname = 'enqueue'`
	granted := harness.Ask[string](d, grants)
	t.Logf("version 3 made %d plans", plans())
	require.NoError(t, d.Q.Migrate(t.Context()))
	require.Less(t, plans(), 20)
	require.Equal(t, granted, harness.Ask[string](d, grants))
	require.Equal(t, 200, d.Jobs())
}
