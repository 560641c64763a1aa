package cli_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Dead letters that share a key. Each job is a version of a document, and a larger id is a newer version.

// version adds a job with the key "doc" that ended at the given time before now.
func (d *desk) version(status rebase.Status, ago time.Duration) {
	d.end(d.enqueue("index", &rebase.EnqueueOptions{IdempotencyKey: "doc"}), status, ago, "")
}

// orderedVersion adds such a job to a sequence, so that it does not leave its key to a newer one.
func (d *desk) orderedVersion(status rebase.Status) {
	d.end(d.enqueue("index", &rebase.EnqueueOptions{IdempotencyKey: "doc", Sequence: "doc"}), status, time.Minute, "")
}

func TestARedriveOfTwoStatusesTakesTheNewestOfAKey(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.version(rebase.StatusFailed, 2*time.Minute)
	d.version(rebase.StatusFailed, 3*time.Minute)
	d.version(rebase.StatusCancelled, time.Minute)
	require.Regexp(t, `This will \w+ 1 job\b`, d.fails(5, "redrive", "--status", "failed,cancelled"))
	require.Contains(t, d.run("redrive", "--status", "failed,cancelled", "--yes").err, "a newer job has the key")
	require.Equal(t, rebase.StatusPending, d.job(3).Status)
}

func TestRetryTakesTheJobsOfAKeyInTheGivenOrder(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for range 3 {
		d.version(rebase.StatusFailed, time.Minute)
	}
	require.Equal(t, "would retry job 2\n", d.run("retry", "2", "1", "3", "--dry-run").out)
	require.NotContains(t, d.run("retry", "1", "2", "--dry-run").err, "before the older")
	notes := d.run("retry", "2", "1", "3", "--yes").err
	require.Contains(t, notes, "job 2 runs before the older job 1")
	require.Contains(t, notes, "Redrive again when it has ended")
	require.Equal(t, rebase.StatusPending, d.job(2).Status)
}

// The newest version has failed last, so it is the last in the order of the listing.
func TestARedriveWithALimitTakesTheNewestOfAKeyAndAnnouncesItsNumber(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.version(rebase.StatusFailed, 4*time.Minute)
	d.version(rebase.StatusFailed, 3*time.Minute)
	d.version(rebase.StatusFailed, 2*time.Minute)
	d.end(d.enqueue("index", nil), rebase.StatusFailed, time.Minute, "")
	d.end(d.enqueue("index", nil), rebase.StatusFailed, time.Second, "")
	require.Equal(t, "would redrive 2 dead letters (index 2)\n", d.ok("redrive", "--limit", "2", "--dry-run"))
	require.Contains(t, d.ok("redrive", "--limit", "2", "--dry-run", "--json"), `"matched":2,`)
	require.Equal(t, "redriven 2 of 2 dead letters\n", d.ok("redrive", "--limit", "2", "--yes"))
	require.Equal(t, rebase.StatusPending, d.job(3).Status)
	require.Equal(t, rebase.StatusPending, d.job(4).Status)
}

// Each key has a dead letter and a newer cancelled job, which the search reaches after all dead letters.
func TestARedriveWithALimitFindsTheNewestOfAKeyFarBeyondItsFirstJobs(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.exec(`insert into rebase.jobs (task, status, dead, finished_at, idempotency_key, key_hash)
		select 'index', case when i <= 700 then 'failed' else 'cancelled' end, i <= 700, now() - interval '1 hour' + i * interval '1 ms',
			(i % 700)::text, substr(sha256((i % 700)::text::bytea), 1, 16)
		from generate_series(1, 1400) i order by i`)
	require.Equal(t, "would redrive 2 jobs (index 2)\n", d.ok("redrive", "--status", "failed,cancelled", "--limit", "2", "--dry-run"))
	d.ok("redrive", "--status", "failed,cancelled", "--limit", "2", "--yes")
	require.Equal(t, 2, d.count(`status = 'pending'`))
	require.Equal(t, 2, d.count(`status = 'pending' and id in (701, 702)`))
}

func TestThePreviewOfARedriveLeavesOutAParentWhoseChildAwaitsItsTurn(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.orderedVersion(rebase.StatusFailed)
	parent := d.enqueue("report", nil)
	d.end(d.enqueue("index", &rebase.EnqueueOptions{IdempotencyKey: "doc", Parent: parent}), rebase.StatusFailed, time.Minute, "")
	d.end(parent, rebase.StatusFailed, time.Minute, "")
	require.Equal(t, "would redrive 1 dead letter (index 1)\n", d.ok("redrive", "--dry-run"))
	require.Equal(t, "redriven 1 of 3 dead letters\n", d.ok("redrive", "--yes"))
	require.Equal(t, "redriven 0 of 2 dead letters\n", d.ok("redrive", "--yes"))
	d.end(1, rebase.StatusSucceeded, 0, "")
	require.Equal(t, "redriven 2 of 2 dead letters\n", d.ok("redrive", "--yes"))
}

func TestARedriveOfTwoStatusesLeavesTheJobsThatItsPreviewLeavesOut(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.orderedVersion(rebase.StatusFailed)
	parent := d.enqueue("report", nil)
	d.end(d.enqueue("index", &rebase.EnqueueOptions{IdempotencyKey: "doc", Parent: parent}), rebase.StatusFailed, time.Minute, "")
	d.end(parent, rebase.StatusCancelled, time.Minute, "")
	require.Equal(t, "would redrive 1 job (index 1)\n", d.ok("redrive", "--status", "failed,cancelled", "--dry-run"))
	require.Equal(t, "redriven 1 of 3 jobs\n", d.ok("redrive", "--status", "failed,cancelled", "--yes"))
}

func TestMarkingADeadLetterWarnsOnlyIfAnOlderPayloadWouldRemain(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	notes := func() string { return d.run("mark-succeeded", "2", "--dry-run").err }
	d.version(rebase.StatusSucceeded, time.Hour)
	d.version(rebase.StatusFailed, time.Minute)
	require.Empty(t, notes())
	d.ok("retry", "1")
	require.Contains(t, notes(), "discards the newer payload")
	d.end(1, rebase.StatusSucceeded, 0, "")
	require.Contains(t, notes(), "discards the newer payload")
	d.version(rebase.StatusSucceeded, 0)
	require.Empty(t, notes())
}

func TestOnlyANewerSuccessCausesAWarningAndAConfirmedRedriveLeavesTheJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := newDesk(t)
	d.version(rebase.StatusFailed, time.Minute)
	require.Empty(t, d.run("retry", "1", "--dry-run").err)
	d.ended(10_001, "other", rebase.StatusSucceeded, 0)
	require.Empty(t, d.run("retry", "1", "--dry-run").err)
	d.version(rebase.StatusSucceeded, 0)
	d.ended(5001, "other", rebase.StatusSucceeded, 0)
	require.Contains(t, d.run("retry", "1", "--dry-run").err, "can overwrite newer data: job 1")
	require.Contains(t, d.ok("redrive", "--id", "1", "--yes"), "redriven 0 of 1")
}

func TestARedriveLeavesAJobWhoseKeySucceedsDuringItsQuestion(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.version(rebase.StatusFailed, time.Minute)
	r := d.confirmAfter(func() { d.version(rebase.StatusSucceeded, 0) }, "redrive")
	require.Contains(t, r.err, "the newer job 2")
	require.Equal(t, rebase.StatusFailed, d.job(1).Status)
}

func TestDeleteAndItsPreviewLeaveTheSuccessThatSupersedesADeadLetter(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.version(rebase.StatusFailed, time.Minute)
	d.version(rebase.StatusSucceeded, time.Minute)
	d.version(rebase.StatusSucceeded, time.Minute)
	preview := d.run("delete", "--status", "succeeded", "--dry-run")
	require.Contains(t, preview.err, "leaves out 1 job whose success keeps a redrive")
	require.Contains(t, preview.out, "would delete 1 job")
	require.Contains(t, d.confirmAfter(func() {}, "delete", "--status", "succeeded").out, "deleted 1 of 2")
	require.Equal(t, 2, d.count("id in (1, 3)"))
	require.Contains(t, d.ok("delete", "--task", "index", "--status", "all", "--yes"), "deleted 2 of 2")
}

func TestARedriveCountsExpiredDeadLettersApartAndEachRemovalOfAnExpiryIsAnnounced(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, status := range []rebase.Status{rebase.StatusFailed, rebase.StatusFailed, rebase.StatusCancelled} {
		d.end(d.enqueue("code", &rebase.EnqueueOptions{ExpiresIn: time.Hour}), status, time.Minute, "")
	}
	d.exec(`update rebase.jobs set expires_at = now() where id <> 2`)
	for _, args := range [][]string{{"redrive", "--dry-run"}, {"redrive", "--limit", "1", "--dry-run"}} {
		preview := d.run(args...)
		require.Equal(t, "would redrive 1 dead letter (code 1)\n", preview.out)
		require.Contains(t, preview.err, "leaves out 1 job whose expiry has passed")
		require.NotContains(t, preview.err, "removes the expiry of")
	}
	require.Contains(t, d.run("redrive", "--status", "cancelled", "--dry-run").err, "removes the expiry of job 3")
	require.Contains(t, d.run("retry", "1", "--dry-run").err, "removes the expiry of job 1")
	require.Contains(t, d.run("redrive", "--id", "1,2", "--yes").out, "redriven 1 of 2")
	require.Equal(t, rebase.StatusFailed, d.job(1).Status)

	d.exec(`update rebase.jobs set status = 'running', fence = 1, attempts = 1, runs = 1, locked_until = now() + '1 hour' where id = 2`)
	require.Contains(t, d.run("restart", "--task", "code", "--dry-run").err, "removes the expiry of job 2")
	restart := d.confirmAfter(func() { require.NotNil(t, d.job(2).ExpiresAt) }, "restart", "2")
	require.Contains(t, restart.err, "This will restart job 2, and remove its expiry.")
	require.Nil(t, d.job(2).ExpiresAt)
}

// A searchIndex records the versions of its documents.
type searchIndex struct {
	*desk
	random *rand.Rand
	keys   map[int64]string
	newest map[string]int64

	mu  sync.Mutex
	ran map[string][]int64 // guarded by mu
}

func (x *searchIndex) store(key string, id int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ran[key] = append(x.ran[key], id)
}

func (x *searchIndex) add(key, sequence string) int64 {
	id := x.enqueue("index", &rebase.EnqueueOptions{IdempotencyKey: key, Sequence: sequence, Delay: time.Hour})
	x.keys[id] = key
	x.newest[key] = id
	return id
}

// outage spreads the versions of eight documents among enough other dead letters for several batches. Their ends are in
// random order, as after redrives that have failed.
func (x *searchIndex) outage() {
	waiting := map[string]bool{}
	ago := func() time.Duration { return time.Duration(1+x.random.IntN(1000)) * time.Second }
	for range 30 {
		x.ended(50, "unserved", rebase.StatusFailed, ago())
		key := fmt.Sprint("doc-", x.random.IntN(8))
		if waiting[key] {
			continue
		}
		switch id := x.add(key, ""); x.random.IntN(8) {
		case 0:
			waiting[key] = true
		case 1:
			x.end(id, rebase.StatusSucceeded, ago(), "")
			x.store(key, id)
		default:
			x.end(id, rebase.StatusFailed, ago(), "down")
		}
	}
	x.end(x.add("event", "account"), rebase.StatusFailed, ago(), "down")
	x.add("event", "account")
}

// numbers returns the numbers in the first group of the pattern.
func numbers(text, pattern string) (list []int64) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		for word := range strings.FieldsSeq(strings.ReplaceAll(m[1], ",", "")) {
			n, _ := strconv.ParseInt(word, 10, 64)
			list = append(list, n)
		}
	}
	return list
}

// redrive confirms a redrive and follows its advice. It reports whether the advice needs another one.
func (x *searchIndex) redrive() (again bool) {
	preview := x.run("redrive", "--dry-run")
	r := x.run("redrive", "--yes")
	require.Zero(x.t, r.code, r.err)
	require.Equal(x.t, numbers(preview.out, `would redrive ([\d,]+)`), numbers(r.out, `redriven ([\d,]+)`))

	const jobs = `note: for jobs? ([\d, ]+).*`
	superseded := numbers(r.err, `left job (\d+): the newer job`)
	for _, id := range append(superseded, numbers(r.err, jobs+`delete the older job`)...) {
		x.ok("delete", fmt.Sprint(id))
	}
	for _, id := range numbers(r.err, jobs+`delete the job that has the key.*Its payload is lost`) {
		require.Equal(x.t, "event", x.keys[id], "only a sequence justifies the loss")
		x.ok("delete", "--task", "index", "--key", x.keys[id], "--status", "pending", "--yes")
		x.newest[x.keys[id]] = id
	}
	return regexp.MustCompile(`(?i)redrive again|\d more`).MatchString(r.err)
}

func (x *searchIndex) settle() {
	x.until("the due jobs end", func() bool { return x.count(`task = 'index' and finished_at is null and run_at <= now()`) == 0 })
}

func TestAnOperatorWhoFollowsTheAdviceOfRedriveEndsWithTheNewestVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	seeds := uint64(3)
	if os.Getenv("REBASE_LONG") != "" {
		seeds = 30
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			x := &searchIndex{desk: newDesk(t), random: rand.New(rand.NewPCG(seed, 0)),
				keys: map[int64]string{}, newest: map[string]int64{}, ran: map[string][]int64{}}
			x.outage()
			w := rebase.NewWorker(x.q, nil)
			w.Register("index", func(_ context.Context, job *rebase.Job) error {
				x.store(job.IdempotencyKey, job.ID)
				return nil
			}, nil)
			stop := x.work(w)
			for round := 0; x.redrive(); round++ {
				require.Less(t, round, len(x.keys), "the advice does not end")
				if x.random.IntN(3) == 0 {
					x.ok("run-now", "--task", "index", "--yes")
				}
				x.settle()
			}
			require.Zero(t, x.count("dead"))
			x.ok("run-now", "--task", "index", "--yes")
			x.until("all jobs end", func() bool { return x.count(`task = 'index' and finished_at is null`) == 0 })
			stop()
			for key, newest := range x.newest {
				require.Contains(t, x.ran[key], newest, key)
				require.True(t, slices.IsSorted(x.ran[key]), "%s ran in the order %v", key, x.ran[key])
			}
		})
	}
}
