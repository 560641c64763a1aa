package rebasetest_test

// Tests of CheckPath, and of tasks with a Version. A test that writes files changes the working directory, so it is not
// parallel.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

func newPathBench(t *testing.T) *bench {
	b := newBench(t)
	t.Chdir(t.TempDir())
	return b
}

func (b *bench) versioned(version int, h handler) *rebase.Worker {
	w := rebase.NewWorker(b.queue, nil)
	sendMail.Handle(w, h, &rebase.TaskOptions{Version: version})
	return w
}

// ended runs a new job to its end.
func (b *bench) ended(w *rebase.Worker) *rebase.Job {
	b.Helper()
	job := rebasetest.Finish(b, b.tx, w, sendMail, b.mail("ada", nil))
	require.Equal(b, rebase.StatusSucceeded, job.Status, job.LastError)
	return job
}

func (b *bench) pathFailure(job *rebase.Job, name string) string {
	b.Helper()
	return b.failure(func(t rebasetest.TB) { rebasetest.CheckPath(t, b.tx, job, name) })
}

func (b *bench) file(name string) string {
	b.Helper()
	text, err := os.ReadFile(name)
	require.NoError(b, err)
	return string(text)
}

func store(ctx context.Context, job *rebase.Job, name string, value any) error {
	_, err := rebase.Step(ctx, job, name, func(context.Context) (any, error) { return value, nil })
	return err
}

// stores returns a handler that stores a value with the field, and then sleeps.
func stores(step, field string) handler {
	return func(ctx context.Context, job *rebase.Job, m mail) error {
		if err := store(ctx, job, step, map[string]int64{field: job.ID}); err != nil {
			return err
		}
		return pauses(ctx, job, m)
	}
}

func TestCheckPathFailsUntilTheVersionOfAChangedHandlerIsRaised(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	const file = "testdata/paths/send-mail+paid.v1.txt"
	original := b.versioned(1, stores("charge", "id"))
	require.Equal(t, `rebasetest: wrote the path of task "send-mail" at Version 1 to `+file+`; commit that file, and run the test again`,
		b.pathFailure(b.ended(original), "paid"))
	rebasetest.CheckPath(t, b.tx, b.ended(original), "paid")
	recorded := b.file(file)

	for added, changed := range map[string]handler{`Step "pay" {id}`: stores("pay", "id"), `Step "charge" {key}`: stores("charge", "key")} {
		message := b.pathFailure(b.ended(b.versioned(1, changed)), "paid")
		require.Contains(t, message, file+" (- file, + job):\n\t  payload {To}\n\t- Step \"charge\" {id}\n\t+ "+added+"\n\t  Sleep \"pause\"\n")
		require.Contains(t, message, "set TaskOptions.Version to 2, and put the change behind job.Version >= 2")
		require.Contains(t, message, "or Version 1 was never deployed")
		require.Equal(t, recorded, b.file(file))
	}

	raised := b.ended(b.versioned(2, stores("pay", "id")))
	require.Contains(t, b.pathFailure(raised, "paid"), "(- Version 1, + Version 2):\n\t  payload {To}\n\t- Step \"charge\" {id}\n\t+ Step \"pay\" {id}")
	rebasetest.CheckPath(t, b.tx, raised, "paid")
}

func TestCheckPathAcceptsAFileThatGitOrAnEditorHasSaved(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	const file = "testdata/paths/send-mail+paid.v0.txt"
	job := b.ended(b.serving(stores("charge", "id")))
	b.pathFailure(job, "paid")
	text := b.file(file)
	for _, saved := range []string{strings.ReplaceAll(text, "\n", "\r\n"), "\ufeff" + text, strings.TrimSuffix(text, "\n"), text + "\n"} {
		require.NoError(t, os.WriteFile(file, []byte(saved), 0o666))
		rebasetest.CheckPath(t, b.tx, job, "paid")
	}
	require.NoError(t, os.WriteFile(file, nil, 0o666))
	require.Contains(t, b.pathFailure(job, "paid"), "+ payload {To}")
}

func TestEachTaskAndNameGetsItsOwnPortableFile(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	const task rebase.Task[int] = "../Orders: *"
	w := rebase.NewWorker(b.queue, nil)
	task.Handle(w, func(context.Context, *rebase.Job, int) error { return nil }, &rebase.TaskOptions{Version: 1})
	enqueued, err := task.EnqueueTx(t.Context(), b.queue, b.tx, 1, nil)
	require.NoError(t, err)
	job := rebasetest.Finish(t, b.tx, w, task, enqueued.ID)

	long := strings.Repeat("x", 300)
	names := []string{"", "a", "A", "a/b", "a b", "a-b", `..\..`, "%s", "\x00\xff", "注文", "配送", long, long + "y"}
	for _, name := range names {
		require.Contains(t, b.pathFailure(job, name), "wrote the path")
		rebasetest.CheckPath(t, b.tx, job, name)
	}
	files, err := filepath.Glob("testdata/paths/*")
	require.NoError(t, err)
	require.Len(t, files, len(names))
	for _, file := range files {
		require.Regexp(t, `^[a-z0-9_=+-]{1,120}\.v1\.txt$`, filepath.Base(file))
	}
}

func TestAPathDependsOnNeitherIDsNorTheOrderOfParallelWork(t *testing.T) {
	pgtest.InRaceCheck(t)
	b := newPathBench(t)
	type receipt struct{ Parcel string }
	const (
		ship     rebase.Workflow[string, receipt] = "ship"
		approved rebase.Signal[mail]              = "approved"
	)
	run := func(parcels ...string) *rebase.Job {
		w := b.versioned(3, func(ctx context.Context, job *rebase.Job, _ mail) error {
			uuid := fmt.Sprintf("abcdef01-0000-4000-8000-%012x", job.ID)
			var children []rebase.Child[receipt]
			for _, parcel := range parcels {
				if err := store(ctx, job, "pack "+parcel, map[string][]mail{uuid: {{}}, time.Now().Format(time.RFC3339Nano): nil}); err != nil {
					return err
				}
				child, err := ship.Start(ctx, job, "ship "+parcel, parcel, nil)
				if err != nil {
					return err
				}
				children = append(children, child)
			}
			for _, child := range children {
				if _, _, err := child.Await(ctx, job); err != nil {
					return err
				}
			}
			for _, child := range children {
				if err := store(ctx, job, fmt.Sprint("bill ", child.ID), nil); err != nil {
					return err
				}
			}
			if _, _, err := approved.Await(ctx, job, time.Hour); err != nil {
				return err
			}
			if _, err := job.Select(ctx, "first", time.Hour, children[0]); err != nil {
				return err
			}
			tries := &rebase.TryOptions{MaxAttempts: 2}
			if _, _, err := rebase.Try(ctx, job, "thank", func(context.Context) (any, error) { return nil, errors.New("down") }, tries); err != nil {
				return err
			}
			return job.SetResult(receipt{})
		})
		ship.Handle(w, func(_ context.Context, _ *rebase.Job, parcel string) (receipt, error) { return receipt{parcel}, nil }, nil)
		id := b.mail("ada", nil)
		require.NoError(t, approved.SendTx(t.Context(), b.queue, b.tx, id, mail{"ann"}))
		return rebasetest.Finish(t, b.tx, w, sendMail, id)
	}
	b.pathFailure(run("a", "b"), "all")
	const want = `payload {To}
Start "ship a"
Start "ship b"
Step "pack a" {#, #[].To}
Step "pack b" {#, #[].To}
Step "result of ship a" {Parcel}
Step "result of ship b" {Parcel}
Step "bill #" (2 times)
Await "approved" {To}
Select "first" {child}
failed Try "thank"
result {Parcel}
`
	require.Equal(t, want, b.file("testdata/paths/send-mail+all.v3.txt"))
	rebasetest.CheckPath(t, b.tx, run("b", "a"), "all")
}

func TestCheckPathRefusesAJobThatHasNotEnded(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	b.mail("ada", nil)
	waiting := rebasetest.WorkOne(t, b.tx, b.versioned(1, pauses), sendMail).Job
	require.Contains(t, b.pathFailure(waiting, "paid"), "has not ended; call Finish first")
	require.Contains(t, b.pathFailure(&rebase.Job{ID: -1, Task: "none"}, "paid"), "sees no job -1")
	require.Contains(t, b.pathFailure(nil, "paid"), "nil job")
	require.NoDirExists(t, "testdata")
}

func TestAJobKeepsItsVersionAndFinishNamesAStopByALowerOne(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	var seen []int
	h := func(ctx context.Context, job *rebase.Job, m mail) error {
		seen = append(seen, job.Version)
		return pauses(ctx, job, m)
	}
	id := b.mail("ada", nil)
	rebasetest.WorkJob(t, b.tx, b.versioned(2, h), rebasetest.RequireEnqueued(t, b.tx, sendMail))
	for _, lower := range []int{0, 1} {
		message := b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, b.versioned(lower, h), sendMail, id) })
		require.Contains(t, message, fmt.Sprintf(`job %d of task "send-mail" has stopped: `, id))
		require.Contains(t, message, fmt.Sprintf("needs Version 2, but this worker has Version %d", lower))
	}
	require.Equal(t, rebase.StatusSucceeded, rebasetest.Finish(t, b.tx, b.versioned(3, h), sendMail, id).Status)
	require.Equal(t, []int{2, 2}, seen, "code with a lower Version does not start")
}

// recordedPath returns the file that CheckPath writes for a job of Version 1.
func (b *bench) recordedPath(job *rebase.Job, name string) string {
	b.Helper()
	b.pathFailure(job, name)
	return b.file("testdata/paths/send-mail+" + name + ".v1.txt")
}

func TestAPathNamesTheFieldsOfAValueAndHidesOnlyIDs(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	for i, c := range []struct{ step, value, want string }{
		{"nested", `{"a": {"b": [[{"c": 1}]]}}`, `"nested" {a, a.b, a.b[][].c}`},
		{"list", `[{"a": 1}, {"b": 2}]`, `"list" {[].a, [].b}`},
		{"huge number", `[1e999, {"a": 1}]`, `"huge number" {[].a}`},
		{"large", `{"a": "` + strings.Repeat("x", 900<<10) + `"}`, `"large" {a}`},
		{"keys", `{"0a": 1, "9a": 1, "order-7": 1, "line2": 1}`, `"keys" {#, line2, order-#}`},
		{"odd keys", `{"": 1, "a.b": 1, "größe": 1}`, `"odd keys" {"", "a.b", "gr\u00f6\u00dfe"}`},
		{"s3 2nd 17 ABCDEF01-0000-4000-8000-00000000000A", `1`, `"s3 2nd # #"`},
		{"größe", `1`, `"gr\u00f6\u00dfe"`},
	} {
		job := b.ended(b.versioned(1, func(ctx context.Context, job *rebase.Job, _ mail) error {
			_, err := rebase.Step(ctx, job, c.step, func(context.Context) (json.RawMessage, error) { return json.RawMessage(c.value), nil })
			return err
		}))
		require.Equal(t, "payload {To}\nStep "+c.want+"\n", b.recordedPath(job, fmt.Sprint(i)))
	}
}

func TestAPathKeepsTheOrderOfWaitsAndOfTheStepsAroundThem(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	job := b.ended(b.versioned(1, func(ctx context.Context, job *rebase.Job, _ mail) error {
		return errors.Join(store(ctx, job, "z", 1), job.Sleep(ctx, "y", 0), job.Sleep(ctx, "x", 0), job.Sleep(ctx, "x", 0),
			store(ctx, job, "w", 1), job.Sleep(ctx, "v", 0), store(ctx, job, "a", 1), job.AwaitChildren(ctx))
	}))
	const want = `payload {To}
Step "z"
Sleep "y"
Sleep "x"
Sleep "x"
Step "w"
Sleep "v"
Step "a"
AwaitChildren
`
	require.Equal(t, want, b.recordedPath(job, "all"))
}

func TestAPathOmitsOnlyTheFailedTriesOfAStepThatHasSucceededInItsJob(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	charge := func(failures int) *rebase.Job {
		return b.ended(b.versioned(1, func(ctx context.Context, job *rebase.Job, _ mail) error {
			if err := store(ctx, job, "quote", 1); err != nil {
				return err
			}
			_, _, err := rebase.Try(ctx, job, "charge", func(context.Context) (int, error) {
				if failures--; failures >= 0 {
					return 0, errors.New("down")
				}
				return 1, nil
			}, &rebase.TryOptions{MaxAttempts: 2})
			return err
		}))
	}
	require.Equal(t, "payload {To}\nStep \"charge\"\nStep \"quote\"\n", b.recordedPath(charge(1), "paid"))
	require.Equal(t, "payload {To}\nStep \"quote\"\nfailed Try \"charge\"\n", b.recordedPath(charge(2), "declined"))
}

func TestThePathOfAPatchedJobBelongsToTheVersionThatBeganIt(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	id := b.mail("ada", nil)
	rebasetest.WorkAll(t, b.tx, b.versioned(1, pauses))
	job := rebasetest.Finish(t, b.tx, b.versioned(2, func(ctx context.Context, job *rebase.Job, m mail) error {
		if err := pauses(ctx, job, m); err != nil {
			return err
		}
		_, err := job.Patched(ctx, "check")
		return err
	}), sendMail, id)
	require.Equal(t, "payload {To}\nSleep \"pause\"\nStep \"patched: check\"\n", b.recordedPath(job, "paid"))
	require.Contains(t, b.pathFailure(&rebase.Job{ID: id, Task: "other"}, "paid"), "sees no job")
}

func TestANewPathIsComparedWithTheNextLowerVersionOfItsName(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	job := b.ended(b.versioned(11, pauses))
	const same, longer = "payload {To}\nSleep \"pause\"\n", "payload {To}\nSleep \"pause\"\nStep \"old\"\n"
	const removed = ":\n\t  payload {To}\n\t  Sleep \"pause\"\n\t- Step \"old\""
	for _, c := range []struct {
		files map[string]string
		want  string
	}{
		{map[string]string{"paid.v0": longer}, "\nKeep the old path for jobs with job.Version < 11 (- Version 0, + Version 11)" + removed},
		{map[string]string{"paid.v2": same, "paid.v10": longer, "paid.v12": same}, "(- Version 10, + Version 11)" + removed},
		{map[string]string{"paid.v2": longer, "declined.v10": longer}, "(- Version 2, + Version 11)" + removed},
		{map[string]string{"paid.v2": longer, "paid.v10": same}, "run the test again"},
	} {
		t.Chdir(t.TempDir())
		require.NoError(t, os.MkdirAll("testdata/paths", 0o777))
		for name, text := range c.files {
			require.NoError(t, os.WriteFile("testdata/paths/send-mail+"+name+".txt", []byte(text), 0o666))
		}
		require.Regexp(t, regexp.QuoteMeta(c.want)+"$", b.pathFailure(job, "paid"))
	}
}

// Users commit these files, so a release must not rename them.
func TestTheNamesOfPathFilesDoNotChange(t *testing.T) {
	pgtest.InCheck(t)
	b := newPathBench(t)
	job := b.ended(b.versioned(1, pauses))
	longest := strings.Repeat("x", 50)
	for name, word := range map[string]string{
		"timed_out-2": "timed_out-2", "Timed, out": "timed-out=a0273e60", longest: longest, longest + "y": longest + "=09d9fe3d",
	} {
		require.Contains(t, b.pathFailure(job, name), "testdata/paths/send-mail+"+word+".v1.txt")
	}
}

func TestCodeWithoutAVersionStopsANewerJobEvenIfTheTransactionFillsThePool(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBenchOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 }))
	id := b.mail("ada", nil)
	rebasetest.WorkAll(t, b.tx, b.versioned(2, pauses))
	old := b.versioned(0, pauses)
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, old, sendMail, id) }), "needs Version 2")
}
