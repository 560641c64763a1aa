//go:build unix

// Package mixed combines keys, families, topics, sequences, dependencies, steps, children, versions, limits and bulk
// operations under the documented roles.
//
// Its queue is in a second database, and shares the server, the links and the worker processes with
// the first. All evidence commits with the change that it describes, so a lost reply or a failover
// cannot separate the two. The rules are the views of the SQL files.
package mixed

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
	"github.com/rebasejobs/rebase/internal/test/pgbouncer"
)

// Rules are the names of the rules.
var Rules = []string{
	"families", "latest", "replaced", "exclusive", "unique", "topics", "turn", "order", "after", "cascades", "rates", "lane_rates", "slot_limits",
	"step_once", "step_kept", "step_value", "joins", "signals", "repairs", "sagas", "cleanups", "key_signals",
	"child_once", "same_events", "all_events", "outcomes", "orphans", "parents", "spared", "real_failure", "paths", "versions", "expiry",
	"reprieve", "batch_kept", "batch_whole", "batch_once", "batch_lane", "batch_order", "batch_alone", "roles", "leftovers",
}

//go:embed *.sql
var scripts embed.FS

const database = "mixed"

// connect opens a pool for the role, over the same link as another pool.
func connect(ctx context.Context, like *pgxpool.Pool, role string, pooled bool) (*pgxpool.Pool, error) {
	c := like.Config()
	c.MaxConns, c.ConnConfig.Database, c.ConnConfig.User = 4, database, role
	if pooled {
		c.ConnConfig.Database = pgbouncer.Alias(database, role)
	}
	return pgxpool.NewWithConfig(ctx, c)
}

var grants = regexp.MustCompile("(?s)<!-- sql: role (worker|producer|operator) -->\n```sql(.*?)```")

// Open creates the database and the roles, and executes plant. If pooler is not nil, app leads to it. The caller must call Close, even
// after an error.
func (l *Load) Open(ctx context.Context, direct, app *pgxpool.Pool, pooler *pgbouncer.Pooler, plant string) (err error) {
	l.calls = map[string]int{}
	if _, err = direct.Exec(ctx, "create database "+database); err != nil {
		return err
	}
	if l.owner, err = connect(ctx, direct, "postgres", false); err != nil {
		return err
	}
	if l.producer, err = connect(ctx, app, "producer", pooler != nil); err != nil {
		return err
	}
	if l.operator, err = connect(ctx, app, "operator", pooler != nil); err != nil {
		return err
	}
	if err = l.prepare(ctx, plant); err != nil || pooler == nil {
		return err
	}
	server := direct.Config().ConnConfig
	return pooler.AddRoles(ctx, fmt.Sprintf("host=%s port=%d dbname=%s", server.Host, server.Port, database), "worker", "producer", "operator")
}

func (l *Load) prepare(ctx context.Context, plant string) error {
	_, file, _, _ := runtime.Caller(0)
	page, err := os.ReadFile(filepath.Join(filepath.Dir(file), "../../../../../docs/operations/database.md"))
	if err != nil {
		return err
	}
	q := rebase.New(l.owner, nil)
	if err = q.Migrate(ctx); err != nil {
		return err
	}
	for _, limits := range append([]rebase.Limits{pacedLimits}, meteredLimits...) {
		if err = q.SetLimits(ctx, limits); err != nil {
			return err
		}
	}
	var script []string
	for _, m := range grants.FindAllStringSubmatch(string(page), -1) {
		script = append(script, "create role "+m[1]+" login", m[2])
	}
	for _, name := range []string{
		"evidence.sql", "order.sql", "limits.sql", "steps.sql", "ends.sql", "children.sql", "retention.sql", "paths.sql", "versions.sql",
		"expiry.sql", "batches.sql", "repair.sql", "summary.sql",
	} {
		sql, err := scripts.ReadFile(name)
		if err != nil {
			return err
		}
		script = append(script, string(sql))
	}
	_, err = l.owner.Exec(ctx, strings.Join(append(script, plant), ";"))
	return err
}

// Close closes the pools.
func (l *Load) Close() {
	for _, p := range []*pgxpool.Pool{l.owner, l.producer, l.operator} {
		if p != nil {
			p.Close()
		}
	}
}

// Repeated crashes cause backoffs of minutes. Parked jobs and waits without a timeout keep their time.
const hurrySQL = `update rebase.jobs set run_at = now() where status = 'pending' and run_at between now() + interval '3 s' and now() + interval '1 year'`

// bridgeSQL lets a job continue if the failover has left a gap in its steps.
const bridgeSQL = `update rebase.steps set skippable = true where job in (select id from mixed.stops intersect table mixed.torn)`

// patience is three fallback polls.
const patience = 90 * time.Second

// Settle sends the missing signals and retries or deletes blocking dead letters, until the workers have left nothing. It gives up
// only if the leftovers stop shrinking, so a slow machine causes no violation.
func (l *Load) Settle(ctx context.Context) (err error) {
	random, fewest := rand.New(rand.NewPCG(0, 0)), math.MaxInt
	for end := time.Now().Add(patience); fewest > 0 && time.Now().Before(end); {
		// The next turn repeats a call that fails.
		_, _ = l.owner.Exec(ctx, hurrySQL)
		_, _ = l.owner.Exec(ctx, bridgeSQL)
		_ = l.unblock(ctx)
		_, _ = l.owner.Exec(ctx, deleteDisplacedSQL)
		for range 10 {
			_, _ = l.signal(ctx, random)
			_ = l.award(ctx, random)
		}
		l.left = verdict.NewReport()
		if err = l.judge(ctx, "mixed.leftovers", l.left); err == nil && len(l.left.Broken) < fewest {
			fewest, end = len(l.left.Broken), time.Now().Add(patience)
		}
		if err := child.Pause(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
	return err
}

func (l *Load) judge(ctx context.Context, view string, r *verdict.Report) error {
	var v verdict.Violation
	var wrong bool
	rows, _ := l.owner.Query(ctx, "select * from "+view)
	_, err := pgx.ForEachRow(rows, []any{&v.Rule, &v.Job, &wrong, &v.Text}, func() error {
		r.Counts[v.Rule]++
		if wrong {
			r.Broken = append(r.Broken, v)
		}
		return nil
	})
	return err
}

const seenSQL = `
select 'mixed ' || task || ' ' || what, count(*) from mixed.audit where what not in ('running', 'pending', 'succeeded') group by 1
union all
select 'mixed job with steps across the failover', count(*) from mixed.torn`

// Check adds the violations and the use of each feature to the report. It must follow Settle and the end of the workers.
func (l *Load) Check(ctx context.Context, r *verdict.Report) error {
	r.Broken, r.Counts["leftovers"] = slices.Concat(r.Broken, l.denied, l.left.Broken), l.left.Counts["leftovers"]
	for name, n := range l.calls {
		r.Facts["call "+name] = n
		r.Counts["roles"] += n
	}
	err := errors.Join(l.tally(ctx, seenSQL, r.Facts), l.tally(ctx, "table mixed.used", r.Used), l.judge(ctx, "mixed.checked", r))
	if err != nil {
		return err
	}
	if _, err := l.owner.Exec(ctx, deleteAllSQL); err != nil {
		return err
	}
	return l.judge(ctx, "mixed.leftovers", r)
}

// HasUsed reports whether jobs have run with each of the features, by their names in the view mixed.used.
func (l *Load) HasUsed(ctx context.Context, features []string) bool {
	if len(features) == 0 {
		return true
	}
	used := map[string]int{}
	_ = l.tally(ctx, "table mixed.used", used) // after an error, the features count as unused
	return !slices.ContainsFunc(features, func(f string) bool { return used[f] == 0 })
}

// deleteAllSQL deletes all jobs, and runs the passes in place of the workers.
const deleteAllSQL = `
delete from rebase.jobs;
do 'begin for i in 1..100 loop perform rebase.pass(2000, ''{}'', 2, false); end loop; end'`

func (l *Load) tally(ctx context.Context, sql string, into map[string]int) error {
	var name string
	var n int
	rows, _ := l.owner.Query(ctx, sql)
	_, err := pgx.ForEachRow(rows, []any{&name, &n}, func() error { into[name] = n; return nil })
	return err
}
