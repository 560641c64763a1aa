package journal_test

// Guarantees 20 and 22: the conditions of the SQL functions for acts, paths and versions. Each test also stores rows that
// a function must leave alone, such as those of another job.

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A storedRow is a row of rebase.steps.
type storedRow struct {
	kind, name, value string
	children          []int64
	hasDeadline       bool
	sleeps            bool
}

// store inserts the rows for a job, each one later than all rows in the table.
func (r *rig) store(job int64, rows ...storedRow) {
	r.T.Helper()
	for _, e := range rows {
		r.Exec(`
			insert into rebase.steps (job, kind, name, value, size, children, deadline, sleeps, at)
			select $1, $2, $3, nullif($4, '')::json, nullif(octet_length($4), 0), $5, case when $6 then now() + interval '1 day' end, $7,
			  coalesce(max(at), now() - interval '1 day') + interval '1 second'
			from rebase.steps`, job, e.kind, e.name, e.value, e.children, e.hasDeadline, e.sleeps)
	}
}

func stepRow(name, value string) storedRow { return storedRow{kind: "step", name: name, value: value} }

// notEntries has a row of each kind that is neither a step, a try nor a wait.
var notEntries = []storedRow{{kind: "code", value: "2"}, {kind: "failed", name: "mail"}, {kind: "reset"}, {kind: "signal", name: "go", value: "1"}}

// deletedChild is the id of no job.
var deletedChild = []int64{999}

func TestEachStepAndWaitIsAnActExceptThoseThatAwaitAChild(t *testing.T) {
	r := newRig(t)
	const parent, itsChild = 100, "101"
	r.Exec(`insert into rebase.details (id, parent) values (101, 100), (103, 102)`)
	start := storedRow{kind: "step", name: "a", value: "999", children: deletedChild}
	outcome := stepRow("result of a", "1")
	selects := storedRow{kind: "wait", name: "a", children: deletedChild, hasDeadline: true}
	both := []string{"a", "result of a"}
	cases := []struct {
		name string
		rows []storedRow
		acts []string
	}{
		{"the outcome of an unmarked Start", []storedRow{stepRow("a", itsChild), outcome}, []string{"a"}},
		{"the outcome of a marked Start", []storedRow{start, outcome}, []string{"a"}},
		{"the failure of a child", []storedRow{start, {kind: "try", name: "result of a"}}, []string{"a"}},
		{"the wait for a child", []storedRow{{kind: "wait", name: "result of a", children: deletedChild}}, nil},
		{"rows that are not entries", notEntries, nil},
		{"a Select", []storedRow{selects}, []string{"a"}},
		{"AwaitChildren", []storedRow{{kind: "wait"}}, []string{""}},
		{"a name that only ends like that of a Start", []storedRow{start, stepRow("refund of a", "1")}, []string{"a", "refund of a"}},
		{"no step of that name", []storedRow{start, stepRow("result of b", "1")}, []string{"a", "result of b"}},
		{"a Select of that name", []storedRow{selects, outcome}, both},
		{"a step with the id of another job's child", []storedRow{stepRow("a", itsChild), outcome}, both},
		{"a step with a number that is too large for an id", []storedRow{stepRow("a", "9999999999999999999"), outcome}, both},
		{"a step with a fraction", []storedRow{stepRow("a", "1.5"), outcome}, both},
	}
	for i, c := range cases { // the first case belongs to the parent
		r.store(int64(parent+10*i), c.rows...)
	}
	for i, c := range cases {
		require.ElementsMatch(t, c.acts, harness.List[string](r.Rig, `select name from rebase.acts($1)`, parent+10*i), c.name)
	}
}

// skippable returns the names of the skippable rows of all jobs.
func (r *rig) skippable() []string {
	return harness.List[string](r.Rig, `select name from rebase.steps where skippable order by at`)
}

func TestAfterARetryAJobMustStillReachTheWaitBeforeItsFailedTry(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	h := func(ctx context.Context, job *rebase.Job) error {
		if err := job.Sleep(ctx, "pause", 0); err != nil {
			return err
		}
		failure, err := r.try(ctx, job, "charge", harness.ErrBoom, oneTry)
		return errors.Join(err, rebase.Permanent(failure))
	}
	require.Equal(t, failed, r.continues(h, "charge").Status)
	r.retry()
	r.stops(r.stepping("check"), `step "check" is new, but the run has not reached the stored wait "pause"`)
}

func TestARetryMakesOnlyTheJobsEntriesAfterAFailureSkippable(t *testing.T) {
	r := newRig(t)
	r.store(r.id, stepRow("before", "1"), storedRow{kind: "try", name: "charge"}, storedRow{kind: "wait", name: "after", children: deletedChild})
	r.store(r.id, notEntries...)
	r.store(r.Enqueue("other", nil), stepRow("of another job", "1"))
	r.Exec(`select rebase.reset_tries($1)`, r.id)
	require.Equal(t, []string{"after"}, r.skippable())
}

func TestALaterTryDoesNotKeepAFailureFromARetry(t *testing.T) {
	r := newRig(t)
	r.store(r.id, storedRow{kind: "try", name: "card"}, storedRow{kind: "try", name: "invoice"})
	r.Exec(`select rebase.reset_tries($1)`, r.id)
	require.Zero(t, r.rows(`rebase.steps`))
}

func TestAnEditMakesOnlyTheEntriesOfItsJobSkippable(t *testing.T) {
	r := newRig(t)
	r.store(r.id, stepRow("own", "1"))
	r.store(r.id, notEntries...)
	r.store(r.Enqueue("other", nil), stepRow("of another job", "1"))
	require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{NewPath: true}))
	require.Equal(t, []string{"own"}, r.skippable())
}

func TestAnEditRefusesToForgetAnUnmarkedFailureOnlyIfAStepOrAWaitFollows(t *testing.T) {
	r := newRig(t)
	forget := func(name string) error { return r.Q.Edit(t.Context(), r.id, rebase.Edit{ForgetSteps: []string{name}}) }
	r.store(r.id, storedRow{kind: "try", name: "card"}, storedRow{kind: "try", name: "invoice"})
	require.NoError(t, forget("card"))
	r.store(r.id, stepRow("refund", "1"))
	require.ErrorContains(t, forget("invoice"), `later steps ["refund"]`)
}

func TestThePathHasTheCallOfEachRowOfItsJobExceptSignals(t *testing.T) {
	r := newRig(t)
	r.store(r.id, notEntries...)
	r.store(r.id,
		stepRow("step", "1"),
		storedRow{kind: "try", name: "try", hasDeadline: true},
		storedRow{kind: "step", name: "start", value: "999", children: deletedChild},
		storedRow{kind: "wait", name: "sleep", hasDeadline: true, sleeps: true},
		storedRow{kind: "wait", name: "await", hasDeadline: true},
		storedRow{kind: "wait", name: "child", children: deletedChild},
		storedRow{kind: "wait", name: "select", children: deletedChild, hasDeadline: true})
	r.store(r.Enqueue("other", nil), stepRow("of another job", "1"))
	const pathSQL = `
		select concat_ws(' ', call, nullif(name, ''), case when waits then 'waits' end, case when remaining is not null then 'backs off' end)
		from rebase.read_path($1, 100) order by at`
	require.Equal(t, []string{
		"tolerated", "tolerated mail", "tolerated",
		"Step step", "Step try backs off", "Start start",
		"Sleep sleep waits", "Await await waits", "Child child waits", "Select select waits",
	}, harness.List[string](r.Rig, pathSQL, r.id))
}

func TestThePathHasEachSizeButNoValueAboveTheLargestSize(t *testing.T) {
	r := newRig(t)
	r.store(r.id, stepRow("fits", "123"), stepRow("large", "1234"), stepRow("before version 23", "12"))
	r.Exec(`update rebase.steps set size = null where name = 'before version 23'`)
	require.Equal(t, []string{"3 bytes: 123", "4 bytes: ", "2 bytes: 12"},
		harness.List[string](r.Rig, `select format('%s bytes: %s', size, value) from rebase.read_path($1, 3) order by at`, r.id))
}

func TestOnlyTheRunningAttemptStoresAToleratedFailureOrAVersionAndMayRepeatThat(t *testing.T) {
	t.Parallel()
	for name, call := range map[string]string{
		"a failure": `select rebase.tolerate($1, $2, '{mail}')`,
		"a version": `select rebase.store_version($1, $2, '', 2)`,
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.Claimed(r.id)
			token := harness.Ask[int64](r.Rig, `select fence from rebase.jobs`)
			harness.RequireState(t, second(r.Pool.Exec(t.Context(), call, r.id, token+1)), details.LostState)
			r.Exec(call, r.id, token)
			r.Exec(call, r.id, token)
			require.Equal(t, 1, r.rows(`rebase.steps`))

			r.Ended(r.id, succeeded)
			r.Exec(`update rebase.jobs set fence = $1`, -token) // as after CompleteTx
			harness.RequireState(t, second(r.Pool.Exec(t.Context(), call, r.id, token)), details.LostState)
		})
	}
}

// A worker can die between the write of a patch's version and that of its step. Newer code then stores the patch.
func TestTheVersionOfAPatchIsThatOfTheCodeThatStoresItsStep(t *testing.T) {
	pgtest.InCheck(t)
	v := newVersioned(t)
	v.run(1, following("a"))
	v.run(2, following("a", "?check"))
	v.Exec(`delete from rebase.steps where kind = 'step' and name = 'patched: check'`)
	v.run(3, following("a", "?check"))
	require.Equal(t, notCalled, v.run(2, following("a", "?check")))
	v.requireStopped("needs Version 3")
}

func TestAReplacementLeavesOnlyTheSignalsAndTheNumberOfItsJobsRuns(t *testing.T) {
	r := newRig(t)
	id := r.Enqueue("replaced", harness.Keyed("k"))
	r.Exec(`update rebase.jobs set runs = 7, detailed = true where id = $1`, id)
	r.store(id, notEntries...)
	r.store(id, stepRow("a", "1"))
	r.Offer("replaced", harness.Replaced("k"))
	r.Once("another task", nil, harness.Succeed) // its worker applies the replacement
	require.Equal(t, []string{fmt.Sprint(id, " reset 7"), fmt.Sprint(id, " signal 0")},
		harness.List[string](r.Rig, `select concat_ws(' ', job, kind, n) from rebase.steps order by kind`))
}

func TestAReplacementEndsTheOnlyWaitOfItsJobAndLeavesOtherJobsAlone(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.run(r.await, pending)
	id := r.Enqueue(task, harness.Keyed("k"))
	r.Once(task, nil, r.await)
	r.Offer(task, &rebase.EnqueueOptions{IdempotencyKey: "k", Debounce: time.Hour})
	r.Once("another task", nil, harness.Succeed) // its worker applies the replacement
	require.Zero(t, r.rows(`rebase.steps where job = `+harness.Itoa(id)))
	require.Equal(t, []int64{r.id}, harness.List[int64](r.Rig, `select id from rebase.conditions where awaits is not null`))
}

func TestOneInlinedFunctionSaysWhatAJobWaitsFor(t *testing.T) {
	r := newRig(t)
	for columns, want := range map[string]string{
		`'a', false, now(), null, null`:   "await signal {a}",
		`'a', true, now(), null, null`:    "sleep sleep {a}",
		`'', false, null, null, null`:     "children children",
		`'a', false, null, '{}', '{7}'`:   "child children {}",
		`'a', false, now(), '{}', '{7}'`:  "select children {}",
		`'a', false, now(), '{b}', '{7}'`: "select signal {b}",
		`'a', false, now(), '{b}', '{}'`:  "select signal {b}",
	} {
		require.Equal(t, want, harness.Ask[string](r.Rig, `select concat_ws(' ', kind, waits_for, ended_by) from rebase.wait_of(`+columns+`)`))
	}
	plan := harness.List[string](r.Rig, `explain select * from `+schema.LatestWait("1", "'a'")+` l`)
	require.NotContains(t, fmt.Sprint(plan), "Function Scan")
	require.NotContains(t, fmt.Sprint(plan), "Nested Loop")
}
