package schema_test

// A new binary on a schema that is not migrated, or with a role that lacks privileges on newer tables.

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAWorkerNamesTheOptionsThatAnOlderSchemaIgnores(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(3)
	w := r.Worker(nil)
	w.Register("mail", func(context.Context, *rebase.Job) error { return nil }, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 1, Per: time.Hour}})
	for range 2 { // only the first run precedes the migration
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
		require.Len(t, r.Log.Matching("have no effect"), 1)
		require.Len(t, r.Log.Matching("TaskOptions.Rate", "mail", "SetProgress"), 1)
		require.NoError(t, r.Q.Migrate(t.Context()))
	}
}

func TestStatsAndExplainReadTheTablesThatASchemaHas(t *testing.T) {
	t.Parallel()
	for _, version := range []int{3, 7} {
		r := harness.NewRigOn(t, pgtest.Empty(t))
		r.MigrateTo(version)
		require.Equal(t, rebase.ReasonUnserved, r.Explain(r.Enqueue("t", harness.Keyed("k"))).Reason)
		require.Equal(t, 1, r.Stats().Tasks[0].Ready)
		if version == 7 {
			r.Offer("t", &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true})
			require.Equal(t, 1, r.Stats().Tasks[0].Replacements)
		}
	}
}

func TestStatsAndExplainWarnOnceOfATableThatTheRoleCannotRead(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	reader := as(r, "reader")
	r.Exec(`revoke select on rebase.limits from ` + harness.Ask[string](reader, `select current_user::text`))
	reader.Explain(r.Enqueue("t", nil))
	reader.Stats()
	require.Len(t, reader.Log.Matching("incomplete", "rebase.limits"), 1)
}

func TestACallThatAnOlderSchemaCannotStoreReturnsASchemaError(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(3)
	r.RequireSchemaError(r.Q.Unsubscribe(t.Context(), "event", "t"))
	err := r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t", Slots: 1})
	r.RequireSchemaError(err)
	harness.RequireState(t, err, "42P01")
}

func TestTheErrorOfAUsersTriggerIsNotASchemaError(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	r.Exec(`create function audit() returns trigger language plpgsql as 'begin return null; end';
		create trigger audit after insert on rebase.jobs for each statement execute function audit();
		create trigger audit after insert on rebase.limits for each statement execute function audit();
		create trigger audit after insert on rebase.steps for each statement execute function audit();
		create trigger audit after delete on rebase.subscriptions for each statement execute function audit()`)
	for statement, state := range map[string]string{
		"perform from public.activity_log":  "42P01",
		"perform from public.subscriptions": "42P01",
		"perform from rebase.steps_log":     "42P01",
		"perform detailed":                  "42703",
		"perform any_outcome":               "42703",
		"perform log_change()":              "42883",
		"perform audit.log_change()":        "3F000",
	} {
		r.Exec(`create or replace function audit() returns trigger language plpgsql as 'begin ` + statement + `; return null; end'`)
		_, enqueue := r.Q.Enqueue(t.Context(), "t", nil, nil)
		for call, err := range map[string]error{
			"Enqueue":     enqueue,
			"SetLimits":   r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t", Slots: 1}),
			"Unsubscribe": r.Q.Unsubscribe(t.Context(), "event", "t"),
			"Send":        rebase.Signal[int]("go").Send(t.Context(), r.Q, id, 1),
		} {
			harness.RequireState(t, err, state)
			require.NotErrorAs(t, err, new(*rebase.SchemaError), "%s: %s", call, statement)
		}
	}
}

func TestAMissingFeatureIsFoundByItsWholeNameInEachLanguageAndSchema(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		schema, code, message string
		want                  *schema.Feature
	}{
		{"rebase", "42P01", `relation "rebase.keys" does not exist`, schema.ForReplacements},
		{"mail", "42P01", `Relation »mail.limits« existiert nicht`, schema.ForLimits},
		{"mail", "42P01", `la relation « mail.conditions » n'existe pas`, schema.ForConditions},
		{"detailed", "42P01", `relation "detailed.subscriptions" does not exist`, schema.ForTopics},
		{"rebase", "42703", `列j.detailedは存在しません`, schema.ForDetails},
		{"rebase", "42703", `column "any_outcome" of relation "conditions" does not exist`, schema.ForAnyOutcome},
		{"rebase", "42P01", `relation "rebase.jobs" does not exist`, nil},
		{"rebase", "42P01", `relation "rebase.activity_log" does not exist`, nil},
		{"mail", "42P01", `relation "email.keys" does not exist`, nil},
	} {
		s, _ := pg.NewSchema(c.schema)
		err := fmt.Errorf("task user.activity: %w", &pgconn.PgError{Code: c.code, Message: c.message})
		require.Same(t, c.want, schema.FeatureOf(s, err), c.message)
	}
}

// newerOptions has the options of a task that the oldest schema lacks, with the version that each one needs.
var newerOptions = map[string]struct {
	opts  rebase.TaskOptions
	since int
}{
	"Rate":        {rebase.TaskOptions{Rate: rebase.Rate{Jobs: 1}}, 8},
	"LaneRate":    {rebase.TaskOptions{LaneRate: rebase.Rate{Jobs: 1}}, 16},
	"StartWithin": {rebase.TaskOptions{StartWithin: time.Second}, 20},
	"PerStep":     {rebase.TaskOptions{PerStep: true}, 23},
	"Strict":      {rebase.TaskOptions{Strict: true}, 30},
	"Version":     {rebase.TaskOptions{Version: 1}, 31},
}

func TestAWorkerWarnsOfEachOptionUntilItsMigration(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	for _, version := range []int{7, 8, 16, 20, 23, 30, 31} {
		r.MigrateTo(version)
		log := harness.NewLogbook(t)
		w := rebase.NewWorker(rebase.New(r.Pool, &rebase.Options{Logger: slog.New(log)}), nil)
		for name, c := range newerOptions {
			w.Register("with "+name, harness.Succeed, &c.opts)
		}
		w.Register("plain", harness.Succeed, nil)
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
		for name, c := range newerOptions {
			warning := fmt.Sprintf(`TaskOptions.%s of "with %[1]s"`, name)
			if name == "Version" {
				warning = "Version fails tasks=[with Version]"
			}
			require.Equal(t, version < c.since, len(log.Matching("WARN", warning)) == 1, "%s on version %d", name, version)
		}
		require.Empty(t, log.Matching("WARN", "plain"))
	}
}

func TestAWorkerReportsTheNewestVersionThatItsOptionsNeed(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(nil)
	w.Register("first", harness.Succeed, &rebase.TaskOptions{PerStep: true})
	w.Register("second", harness.Succeed, &rebase.TaskOptions{PerStep: true, Strict: true})
	w.Register("third", harness.Succeed, &rebase.TaskOptions{StartWithin: time.Hour})
	r.Start(w)
	r.Until(func() bool { return harness.Ask[bool](r, `select exists (select from rebase.workers)`) }, "the heartbeat")
	require.Equal(t, "30", harness.Ask[string](r, `select limits -> `+schema.DefaultsKeySQL+` ->> 'schema' from rebase.workers`))
}

func TestANameIsTakenOnlyIfAMigrationThatMayBeLeftOutStillNeedsIt(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.Exec(`create schema rebase; create table public.output ()`)
	for _, c := range []struct {
		table   string
		version int
		taken   bool
	}{
		{"output", 28, true}, {"output", 29, false},
		{"details_started", 28, true}, {"details_stopped", 29, true}, // the names of indexes
		{"limits_held", 25, false}, // Migrate returns the error of migration 26
		{"mine", 25, false},
	} {
		r.Exec(`create table rebase.` + c.table + ` ()`)
		name, err := schema.TakenName(t.Context(), pg.Pool{Pool: r.Pool}, c.version)
		require.NoError(t, err)
		if c.taken {
			require.Equal(t, c.table, name)
		} else {
			require.Empty(t, name)
		}
		r.Exec(`drop table rebase.` + c.table)
	}
}
