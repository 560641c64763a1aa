//go:build linux || darwin

package crash

// Guarantee 5 with default options. The lease of five minutes is longer than any test, so only a lock file can bring a job back.

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// twoChecks is long enough for a worker to check the files twice, and to take jobs back.
const twoChecks = 5 * time.Second

// defaults gives the next processes the default options.
func (b *bed) defaults() *bed {
	b.fleet.config = WorkerConfig{URL: b.fleet.config.URL, LockFile: true}
	return b
}

// busy starts a process, and returns when it runs n jobs that only its death ends.
func (b *bed) busy(n int) *Proc {
	p := b.start(1)[0]
	b.make(n, Payload{For: time.Hour, Does: doesDeaf})
	b.await("all to run", runningOn, p.Name, n)
	b.shorten()
	return p
}

// recovers requires that the jobs of a killed process run again, and logs how soon.
func (b *bed) recovers() {
	b.Helper()
	b.await("all jobs to end", "select bool_and(finished_at is not null) from rebase.jobs")
	require.NoError(b, b.fleet.End(b.ctx)) // an idle worker would delete its claims only after 30 s
	require.NotZero(b, b.finish(Expect{}).Reaped)
	var took time.Duration
	require.NoError(b, b.pool.QueryRow(b.ctx, "select (select max(started_at) from crash.runs) - max(at) from crash.signals").Scan(&took))
	b.Log("all jobs ran again after", took)
}

func (b *bed) holds(what, sql string, args ...any) {
	b.Helper()
	var yes bool
	require.NoError(b, b.pool.QueryRow(b.ctx, sql, args...).Scan(&yes))
	require.True(b, yes, what)
}

// keeps requires that no lease ends in the next seconds.
func (b *bed) keeps() {
	b.Helper()
	b.wait(twoChecks)
	b.holds("all jobs are in their first run", "select bool_and(status = 'running' and runs = 1) from rebase.jobs")
	b.holds("no lease has ended", "select bool_and(locked_until > now()) from rebase.claims")
}

// behindProxy leads the next processes through a proxy.
func (b *bed) behindProxy() *faultnet.Proxy {
	c := b.pool.Config().ConnConfig
	_, address := pgconn.NetworkAddress(c.Host, c.Port)
	proxy, err := faultnet.Listen(address)
	require.NoError(b, err)
	b.Cleanup(proxy.Close)
	b.fleet.config.URL = proxy.URL(b.fleet.config.URL)
	return proxy
}

// behindPooler leads the next processes through PgBouncer.
func (b *bed) behindPooler() (kill func()) {
	pooler := pgtest.Pooler(b, b.pool)
	b.fleet.config.URL = pooler.URL + "&default_query_exec_mode=exec"
	return pooler.Kill
}

func TestASuccessorRunsTheJobsOfAKilledProcess(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, name := range []string{"Run", "RunOnce", "PgBouncer", "many workers", "another database"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBed(t, 0, 3).defaults()
			switch name {
			case "PgBouncer":
				b.behindPooler()
			case "many workers":
				b.fleet.config.Siblings = 3
			}
			require.NoError(t, b.busy(5+5*b.fleet.config.Siblings).Kill())
			if name == "another database" {
				newBed(t, 0, 3).defaults().start(1)
				b.keeps()
			}
			b.fleet.config.Once = name == "RunOnce"
			if heir := b.replace(); name == "RunOnce" {
				_, err := heir.Await(b.ctx)
				require.NoError(t, err)
			}
			b.recovers()
		})
	}
}

func TestALockFileEndsTheWaitOfARestartedJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBed(t, 0, 3).defaults()
	require.NoError(t, b.busy(1).Kill())
	var id int64
	require.NoError(t, b.pool.QueryRow(b.ctx, "select id from rebase.jobs").Scan(&id))
	require.NoError(t, rebase.New(b.pool, nil).Restart(b.ctx, id, 0))
	b.replace()
	b.await("it to run again", "select status = 'succeeded' from rebase.jobs")
}

func TestAWorkerThatHasLeftHandlersLivesAsLongAsItsProcess(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBed(t, 0, 3).defaults()
	b.fleet.config.Linger, b.fleet.config.Shutdown = true, time.Second
	victim := b.busy(2)
	require.NoError(t, victim.Signal(syscall.SIGTERM))
	b.await("Run to return", "select not exists (select from rebase.workers)")
	b.defaults().start(1)
	b.keeps()
	require.NoError(t, victim.Kill())
	b.recovers()
}

// A second process reads the victim's file throughout, as the kill at the end proves.
func TestALiveWorkerWithALockFileKeepsItsJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	length := twoChecks
	if harness.Long() {
		length = 40 * time.Second
	}
	repeat := func(b *bed, f func()) {
		for end := time.Now().Add(length); time.Now().Before(end); b.wait(250 * time.Millisecond) {
			f()
		}
	}
	for _, fault := range []string{"dropped packets", "closed connections", "refused logins", "SIGSTOP", "killed pooler", "server crash"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			b, server := newServerBed(t, 0, 3)
			exec := func(sql string) {
				_, err := b.pool.Exec(b.ctx, sql)
				require.NoError(t, err)
			}
			direct := b.defaults().fleet.config
			exec("create role victim superuser login")
			proxy := b.behindProxy()
			b.fleet.config.URL += "&user=victim"
			var killPooler func()
			if fault == "killed pooler" {
				killPooler = b.behindPooler()
			}
			victim := b.start(1)[0]
			b.make(5, Payload{For: time.Hour})
			b.await("all to run", runningOn, victim.Name, 5)
			b.shorten()
			b.fleet.config = direct
			b.start(1)
			switch fault {
			case "dropped packets":
				proxy.BlackHole(true)
				b.wait(length)
				proxy.BlackHole(false)
				proxy.Cut()
			case "closed connections":
				proxy.Refuse(true)
				repeat(b, proxy.Cut)
				proxy.Refuse(false)
			case "refused logins":
				exec("alter role victim nologin")
				b.holds("its sessions end", "select count(pg_terminate_backend(pid)) > 0 from pg_stat_activity where usename = 'victim'")
				b.wait(length)
				exec("alter role victim login")
			case "SIGSTOP":
				require.NoError(t, victim.Signal(syscall.SIGSTOP))
				b.wait(length)
				require.NoError(t, victim.Thaw())
			case "killed pooler":
				repeat(b, killPooler)
			case "server crash":
				require.NoError(t, server.Stop("immediate"))
				b.wait(length)
				require.NoError(t, server.Restart("fast"))
				b.pool.Reset()
			}
			b.keeps()
			b.holds("no handler was interrupted", "select count(*) = 5 and count(ended_at) = 0 from crash.runs")
			require.NoError(t, victim.Kill())
			b.recovers()
		})
	}
}

// Without a proof, the jobs stay until Reclaim, and no worker complains.
func TestOnlyASharedPrivateDirectoryProvesADeath(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const separate = "mount -t tmpfs -o size=4k none /dev/shm"
	if out, err := exec.CommandContext(t.Context(), "unshare", "-m", "sh", "-c", separate).CombinedOutput(); err != nil {
		t.Skipf("no mount namespaces: %v: %s", err, out)
	}
	for name, mount := range map[string]string{
		"shared": "true", "another user": "true", "no file": "true", "not read": "true",
		"separate":  separate,
		"missing":   "mount -t tmpfs none /dev",
		"read-only": "mount -o remount,bind,ro /dev/shm",
		"full":      separate + " && head -c 4096 /dev/zero > /dev/shm/filler",
		"foreign":   "install -d -m 700 -o 65534 /dev/shm/rebase-0",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBed(t, 0, 3).defaults()
			b.behindProxy() // another user cannot open the server's socket
			shm := t.TempDir()
			require.NoError(t, os.Chmod(shm, 0o777))
			config := &b.fleet.config
			config.Mount = fmt.Sprintf("mount --bind %q /dev/shm && %s", shm, mount)
			config.LockFile = name != "no file"
			require.NoError(t, b.busy(2).Kill())
			config.LockFile = name != "not read"
			if name == "another user" {
				config.User = 65534
			}
			heir := b.start(1)[0]
			requireReason(t, heir, map[string]string{
				"not read": "NoLockFile is set", "missing": "no such file", "read-only": "read-only file system",
				"full": "no space left", "foreign": "not a private directory",
			}[name])
			files := func() []string {
				all, _ := filepath.Glob(shm + "/*/*") // the pattern is valid
				return all
			}
			if name == "shared" {
				require.Eventually(t, func() bool { return len(files()) == 1 }, time.Minute, 100*time.Millisecond)
				b.recovers()
				require.Empty(t, files())
				return
			}
			b.keeps()
			log, err := os.ReadFile(heir.Log)
			require.NoError(t, err)
			require.NotContains(t, string(log), "lock file")
			var worker string
			require.NoError(t, b.pool.QueryRow(b.ctx, "select min(locked_by) from rebase.jobs").Scan(&worker))
			_, err = rebase.New(b.pool, nil).Reclaim(b.ctx, worker)
			require.NoError(t, err)
			b.recovers()
		})
	}
}

// requireReason requires that the start line gives this reason for having no lock file. With "", it must give none.
func requireReason(t *testing.T, p *Proc, reason string) {
	t.Helper()
	var line []byte
	start := regexp.MustCompile(`level=INFO msg="rebase: worker started".*\n`)
	require.Eventually(t, func() bool {
		log, _ := os.ReadFile(p.Log) // the next call tries again
		line = start.Find(log)
		return line != nil
	}, time.Minute, 20*time.Millisecond)
	if reason == "" {
		require.NotContains(t, string(line), "no_lock_file")
		return
	}
	require.Regexp(t, `no_lock_file=".*`+reason, string(line))
}

// No process lives for as long as a reaper must have renewed.
func TestACrashLoopRecovers(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, life := range map[string]time.Duration{"with lock files": 0, "without": 700 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBed(t, 5, 100)
			if life == 0 || harness.Long() {
				b.defaults().fleet.config.LockFile = life == 0
			}
			require.NoError(t, b.busy(5).Kill())
			if life > 0 {
				b.expire()
			}
			for back := false; !back; b.wait(100 * time.Millisecond) {
				p := b.start(1)[0]
				b.wait(life)
				require.NoError(t, p.Kill())
				require.NoError(t, b.pool.QueryRow(b.ctx, "select bool_and(history is not null) from rebase.jobs").Scan(&back))
			}
			t.Log("processes until the jobs came back:", len(b.fleet.All()))
		})
	}
}

func TestAPoisonJobKillsNoFasterThanItsBackoff(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBed(t, 0, 3).defaults()
	poison := b.make(1, Payload{Does: doesPoison})
	for ; !b.failed(poison[0]); b.wait(10 * time.Millisecond) {
		if len(b.fleet.Living()) == 0 {
			b.replace()
		}
	}
	b.holds("the pauses are at least 1 s, 1 s and 5 s", `
select count(*) = 4 and bool_and(pause >= (array[0, 1, 1, 5])[run] * interval '1 s')
from (select run, started_at - lag(started_at) over (order by run) as pause from crash.runs) r`)
}
