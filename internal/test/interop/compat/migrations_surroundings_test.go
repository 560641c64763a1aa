package compat

// What a release completes in unfriendly but ordinary surroundings, today's code completes too. Each library runs the program tour: it
// migrates as an owner that is no superuser, and uses the queue with the documented grants. No test here builds a command line, so
// the case of a terminal is in TestBuiltProgram of cmd/rebase. An upgrade can also come from a member of the owner or from a superuser.
// migrations_owners_test.go has the surroundings in which the tables have other owners.

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/upkeep/lockfile"
)

// A route is a library, and the release whose schema it finds. If from is "", the database is new.
type route struct{ library, from string }

// routes returns the routes of today's code, and the route that is known to fail.
func routes(fails route) []route {
	all := []route{{today, ""}, {today, schema20}, {today, schema23}, {today, schema24}, {today, schema25}, {today, schema26}}
	if fails != (route{}) {
		all = append(all, fails)
	}
	return all
}

var surroundings = []struct {
	name    string
	prepare func(*site)         // precedes the library's Migrate
	grant   func(*site, string) // follows the creation of the schema; if nil, grantToTheRole
	// fails is a route on which a release is known to fail or to hang, which shows that the surroundings have their effect.
	fails route
}{
	{name: "hidden catalogs", prepare: (*site).hideCatalogs, fails: route{schema24, ""}},
	{name: "steady lock waits", prepare: (*site).contend, fails: route{schema24, ""}},
	{name: "grants through PUBLIC", grant: (*site).grantToPublic, fails: route{schema24, schema23}},
	{name: "a restore without privileges", grant: (*site).restoreWithoutPrivileges, fails: route{schema24, schema23}},
	{name: "no writable shared memory", prepare: (*site).protectSharedMemory},
}

// Each of these surroundings has worked with a release.
func TestTodaysCodeCompletesWhatAReleaseCompletesInTheSameSurroundings(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	for _, c := range surroundings {
		for _, route := range routes(c.fails) {
			t.Run(c.name+"/"+route.library+" from "+cmp.Or(route.from, "nothing"), func(t *testing.T) {
				t.Parallel()
				s := newSite(t, route.library)
				if route == c.fails {
					s.patience = 3 * time.Second
					require.Error(t, s.travel(route, c.prepare, c.grant))
					return
				}
				require.NoError(t, s.travel(route, c.prepare, c.grant))
				require.Equal(t, []string{"bad cancelled 1", "good succeeded 7"}, s.ended())
			})
		}
	}
}

// upgrades are the ways to apply the migrations above a version.
var upgrades = map[string]func(s *site, role string, after int){
	"Migrate":    func(s *site, role string, _ int) { require.NoError(s.T, s.tour(role, "migrate")) },
	"the script": func(s *site, role string, after int) { s.As(role).Exec(schema.Script(pg.Schema{}, after)) },
	"the files":  func(s *site, role string, after int) { s.As(role).ApplyFiles(after, schema.NewestVersion()) },
}

func TestEveryFeatureWorksWhicheverRoleHasUpgradedARelease(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, schema3, func(t *testing.T, release string) {
		version := versionOf(t, release)
		for i, kind := range harness.MigratorKinds {
			for j, way := range slices.Sorted(maps.Keys(upgrades)) {
				if sampled := (i+j+slices.Index(releases, release))%len(upgrades) == 0; !sampled && !harness.Long() {
					continue
				}
				t.Run(kind+" with "+way, func(t *testing.T) {
					t.Parallel()
					s := newSite(t, today)
					s.As(s.owner).ApplyFiles(0, version)
					s.grantToTheRole(release)
					requireRights := oldRoles(s.Rig, release)
					upgrades[way](s, s.migrators[kind], version)
					require.Equal(t, []string{s.owner}, s.Owners("rebase"))
					requireRights()
					s.useEveryFeature()
				})
			}
		}
	})
}

func TestAQueueThatAReleaseHasUpgradedAsASuperuserIsHealed(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	for _, kind := range harness.MigratorKinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, schema25)
			s.As(s.owner).ApplyFiles(0, versionOf(t, schema24))
			s.grantToTheRole(schema24)
			require.NoError(t, s.tour(s.migrators["superuser"], "migrate"))
			require.Len(t, s.Owners("rebase"), 2)
			s.command = []string{build(t, today, "tour")}
			require.NoError(t, s.tour(s.migrators[kind], "migrate"))
			s.useEveryFeature()
		})
	}
}

// useEveryFeature runs the whole tour as the owner, and as a role with the documented grants.
func (s *site) useEveryFeature() {
	for _, role := range []string{s.owner, s.user} {
		for _, part := range []string{"use", "diagnose", "flows"} {
			require.NoError(s.T, s.tour(role, part), "%s as %s", part, role)
		}
		require.Equal(s.T, []string{"bad cancelled 1", "flow succeeded 1", "good succeeded 13"}, s.ended())
		s.Exec(`delete from rebase.jobs; delete from rebase.keys`)
	}
}

func (s *site) ended() []string {
	return harness.List[string](s.Rig, `select concat_ws(' ', task, status, count(*)) from rebase.jobs group by task, status order by task`)
}

// travel migrates the database and uses it. An upgrade gets no new grants.
func (s *site) travel(r route, prepare func(*site), grant func(*site, string)) error {
	if grant == nil {
		grant = (*site).grantToTheRole
	}
	if r.from != "" {
		s.As(s.owner).MigrateTo(versionOf(s.T, r.from))
		grant(s, r.from)
	}
	if prepare != nil {
		prepare(s)
	}
	if err := s.tour(s.owner, "migrate"); err != nil {
		return err
	}
	if r.from == "" {
		grant(s, r.library)
	}
	if err := s.tour(s.user, "use"); err != nil || r.library != today {
		return err
	}
	return s.tour(s.user, "diagnose") // the releases need pg_locks for it
}

func (s *site) tour(role, part string) error {
	ctx, cancel := context.WithTimeout(s.T.Context(), s.patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.command[0], append(s.command[1:], part)...)
	cmd.Env = append(os.Environ(), "DATABASE_URL="+pgtest.URL(s.T, s.Pool), "ROLE="+role)
	cmd.Stderr = s.T.Output()
	began := time.Now()
	require.NoError(s.T, cmd.Start())
	defer lockfile.RemoveOf(cmd.Process.Pid)
	err := cmd.Wait()
	s.T.Logf("%s took %v", part, time.Since(began).Round(time.Millisecond))
	return errors.Join(err, ctx.Err())
}

// grantTo gives the grants that a release documents for the kinds, and lets the role pause tasks.
func (s *site) grantTo(role, release string, kinds ...string) {
	grantFrom(s.Rig, grantsOf(release), role, kinds)
	s.Exec("grant insert, delete on rebase.paused to " + role)
}

func (s *site) grantToTheRole(release string) { s.grantTo(s.user, release, "worker", "enqueuer") }

func (s *site) grantToPublic(release string) { s.grantTo("public", release, "worker", "enqueuer") }

// restoreWithoutPrivileges leaves each function executable by all roles. So the administrator misses only the grants of the worker.
func (s *site) restoreWithoutPrivileges(release string) {
	s.restore("--no-acl")
	s.grantTo(s.user, release, "worker")
}

// restore replaces the queue by its dump, with an option of pg_restore.
func (s *site) restore(option string) {
	bin, err := pgserver.Binaries(s.T.Context())
	if err != nil && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		s.T.Skipf("the test needs pg_dump: %v", err)
	}
	require.NoError(s.T, err)
	server, err := filepath.EvalSymlinks(filepath.Join(bin, "postgres"))
	require.NoError(s.T, err)
	client := func(name string, args ...string) {
		args = append(args, "--dbname", pgtest.URL(s.T, s.Pool))
		out, err := exec.CommandContext(s.T.Context(), filepath.Join(filepath.Dir(server), name), args...).CombinedOutput()
		require.NoError(s.T, err, string(out))
	}
	dump := filepath.Join(s.T.TempDir(), "dump")
	client("pg_dump", "--format=custom", "--file="+dump)
	s.Exec(`drop schema rebase cascade`)
	client("pg_restore", option, "--single-transaction", dump)
}

func (s *site) hideCatalogs() {
	s.Exec(`revoke select on pg_database, pg_locks, pg_stat_activity from public`)
}

// contend lets six clients take turns at an advisory lock, and six at a row, until the test ends. None of them uses the queue, and none
// of their transactions may fail.
func (s *site) contend() {
	s.Exec(`create table accounts as select 0 as balance`)
	locks := slices.Repeat([]string{`select pg_advisory_xact_lock(1)`, `update accounts set balance = balance + 1`}, 6)
	application := s.Another(func(c *pgxpool.Config) { c.MaxConns = int32(len(locks)) })
	ctx := s.T.Context()
	errs := make([]error, len(locks))
	var clients sync.WaitGroup
	for i, lock := range locks {
		clients.Go(func() {
			for errs[i] == nil {
				_, err := application.Pool.Exec(ctx, lock+`; select pg_sleep(0.25)`)
				if ctx.Err() != nil {
					return
				}
				errs[i] = err
			}
		})
	}
	s.T.Cleanup(func() {
		clients.Wait()
		require.NoError(s.T, errors.Join(errs...))
	})
	s.Until(func() bool {
		return harness.Ask[bool](s.Rig, `
		select count(*) >= 8 from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`)
	}, "the clients wait for each other")
}

// protectSharedMemory starts the program in a mount namespace of its own, in which /dev/shm is read-only.
func (s *site) protectSharedMemory() {
	wrapper := []string{"unshare", "--map-root-user", "--mount", "sh", "-c", `mount -t tmpfs -o ro tmpfs /dev/shm && exec "$@"`, "sh"}
	probe := exec.CommandContext(s.T.Context(), wrapper[0], append(wrapper[1:], "test", "!", "-w", "/dev/shm")...)
	if out, err := probe.CombinedOutput(); err != nil {
		s.T.Skipf("the test may not make a mount namespace: %v: %s", err, out)
	}
	s.command = append(wrapper, s.command...)
}
