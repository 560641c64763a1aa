package insert_test

// Rules that exist both in Go and in SQL. Each table of cases runs against both.

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/insert"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestGoAndSQLHashKeysAlike(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.subscriptions values ('topic', 't')`)
	for _, key := range []string{"k", " K ", `\x00'"`, "é", "e\u0301", "🔑", strings.Repeat("long", 5000)} {
		r.Exec(`delete from rebase.jobs; delete from rebase.keys; delete from rebase.replacements`)
		for _, name := range []string{"IdempotencyKey", "Replace", "Debounce", "UniqueFor"} {
			o, m := optionCases[name].opts, or(optionCases[name].sql, members{})
			o.IdempotencyKey, m["idempotency_key"] = "topic:"+key, "topic:"+key
			require.NoError(t, errors.Join(single(r, o, m), sqlSingle(r, o, m), sqlBatch(r, o, m)))
		}
		for _, name := range []string{"topic", "topic SQL"} {
			require.NoError(t, paths[name](r, options{IdempotencyKey: key}, members{"idempotency_key": key}))
		}
		require.Equal(t, insert.KeyHash("topic:"+key), harness.Ask[[]byte](r, `
			select key_hash from rebase.jobs union select key_hash from rebase.keys union select key_hash from rebase.replacements`))
	}
}

func TestGoAndSQLCheckOptionsAlike(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	const hour, years20, endless = time.Hour, 20 * 365 * 24 * time.Hour, 1<<63 - 1
	x := func(n int) string { return strings.Repeat("x", n) }
	keyed := func(o options) rebase.Item { o.IdempotencyKey = "k"; return item(o) }
	key := func(m members) members { return or(m, members{"idempotency_key": "k"}) }
	for i, c := range []struct {
		item        rebase.Item
		sql         members
		inGo, inSQL string // the field that the error names; "" if the job is accepted
	}{
		{rebase.Item{Task: x(255)}, members{"task": x(255)}, "", ""},
		{rebase.Item{Task: x(256)}, members{"task": x(256)}, "task", "task"},
		{rebase.Item{}, members{"task": ""}, "task", "task"},
		{rebase.Item{Task: "a\n"}, members{"task": "a\n"}, "task", "task"},
		{rebase.Item{Task: "a\u0085"}, members{"task": "a\u0085"}, "task", "task"},
		{rebase.Item{Task: "t", Payload: x(1<<20 - 2)}, members{"payload": x(1<<20 - 2)}, "", ""},
		{rebase.Item{Task: "t", Payload: x(1<<20 - 1)}, members{"payload": x(1<<20 - 1)}, "payload", "payload"},
		{item(options{Lane: x(255)}), members{"lane": x(255)}, "", ""},
		{item(options{Lane: x(256)}), members{"lane": x(256)}, "lane", "lane"},
		{item(options{Delay: -hour}), members{"delay": "-1 h"}, "", ""},
		{item(options{MaxAttempts: -1}), members{"max_attempts": -1}, "max_attempts", "max_attempts"},
		{item(options{Meta: map[string]string{"a": x(16 << 10)}}), members{"meta": members{"a": x(16 << 10)}}, "meta", "meta"},
		{item(options{RunAt: time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)}), members{"run_at": "10000-01-01 00:00Z"}, "run_at", "run_at"},
		{item(options{Replace: true}), members{"replace": true}, "replace", "idempotency_key"},
		{item(options{Debounce: hour}), members{"debounce": "1 h"}, "debounce", "idempotency_key"},
		{item(options{UniqueFor: hour}), members{"unique_for": "1 h"}, "unique_for", "idempotency_key"},
		{keyed(options{MaxWait: hour}), key(members{"max_wait": "1 h"}), "max_wait", "max_wait"},
		{keyed(options{Debounce: hour, Delay: hour}), key(members{"debounce": "1 h", "delay": "1 h"}), "debounce", "debounce"},
		{keyed(options{Replace: true, UniqueFor: hour}), key(members{"replace": true, "unique_for": "1 h"}), "unique_for", "unique_for"},
		{keyed(options{Debounce: -hour}), key(members{"debounce": "-1 h"}), "debounce", "debounce"},
		{keyed(options{UniqueFor: -hour}), key(members{"unique_for": "-1 h"}), "unique_for", "unique_for"},
		{keyed(options{Debounce: hour, MaxWait: -hour}), key(members{"debounce": "1 h", "max_wait": "-1 h"}), "max_wait", "max_wait"},
		{keyed(options{Debounce: hour, MaxWait: endless}), key(members{"debounce": "1 h", "max_wait": "1000000 years"}), "max_wait", "max_wait"},
		{keyed(options{Debounce: endless}), key(members{"debounce": "1000000 years"}), "debounce", "debounce"},
		{keyed(options{UniqueFor: endless}), key(members{"unique_for": "1000000 years"}), "unique_for", "unique_for"},

		// Released SQL functions accept these, and the jobs work. docs/reference/sql.md lists them.
		{item(options{Delay: years20}), members{"delay": "20 years"}, "delay", ""},
		{item(options{Delay: hour, RunAt: time.Unix(0, 0)}), members{"delay": "1 h", "run_at": "epoch"}, "run_at", ""},
		{keyed(options{UniqueFor: years20}), key(members{"unique_for": "20 years"}), "unique_for", ""},
		{item(options{Meta: map[string]string{"": "a"}}), members{"meta": members{"": "a"}}, "meta", ""},
		{item(options{IdempotencyKey: x(1<<20 + 1)}), members{"idempotency_key": x(1<<20 + 1)}, "idempotency_key", ""},
	} {
		err := onPool(r, c.item)
		if refused, ok := errors.AsType[*rebase.PayloadError](err); ok {
			require.Equal(t, c.inGo, refused.Field, "case %d", i)
		} else {
			require.NoError(t, err, "case %d", i)
			require.Empty(t, c.inGo, "case %d", i)
		}
		if err := sqlBatch(r, options{}, c.sql); c.inSQL == "" {
			require.NoError(t, err, "case %d", i)
		} else {
			require.ErrorContains(t, err, c.inSQL, "case %d", i)
		}
	}
}

func TestEnqueueManyWithKeyOptionsReturnsItsIDsInOrder(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`create table result as select * from rebase.enqueue_many('[
		{"task": "c", "idempotency_key": "k", "replace": true}, {"task": "b", "idempotency_key": "k", "unique_for": "1 h"},
		{"task": "b", "idempotency_key": "k", "unique_for": "1 h"}, {"task": "a"}]')`)
	require.Equal(t, "1c 2b 3 4a", harness.Ask[string](r, `
		select string_agg(concat(ord, task), ' ' order by result.ctid) from result left join rebase.jobs using (id)`))
}
