package insert_test

// Guarantee 24: an expiry counts from the planned time, and an expired job leaves its key to new work.

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const plannedTime = `case when run_at <> ` + schema.Parked + ` then run_at
  else coalesce((select c.due from rebase.conditions c where c.id = jobs.id), created_at) end`

func TestExpiryWithEachEnqueueOption(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.EqualValues(t, parentID, r.Enqueue("parent", nil))
	r.Exec(`insert into rebase.subscriptions values ('topic', 't')`)
	for pathName, send := range paths {
		kind, isSQL := strings.Fields(pathName)[0], strings.HasSuffix(pathName, " SQL")
		for name, c := range optionCases {
			lacksExpiry := pathName == "single SQL" || pathName == "topic SQL"
			refused := slices.Contains(strings.Fields(c.refused), kind)
			if lacksExpiry || refused || isSQL && c.sql == nil || c.opts.ExpiresIn != 0 {
				continue
			}
			t.Run(pathName+", "+name, func(t *testing.T) {
				if kind != "single" {
					pgtest.InCheck(t)
				}
				r := harness.NewRigOn(t, r.Pool)
				r.Exec(`delete from rebase.jobs where task <> 'parent'; delete from rebase.keys; delete from rebase.replacements`)
				key := "k"
				if kind == "topic" {
					key = "topic:k"
				}
				expired := r.Enqueue("t", &options{IdempotencyKey: key, ExpiresIn: time.Minute, RunAt: longAgo})

				o := c.opts
				o.IdempotencyKey, o.ExpiresIn = "k", time.Hour
				require.NoError(t, send(r, o, or(c.sql, members{"idempotency_key": "k", "expires_in": "1 h"})))
				require.Equal(t, 1, r.Count(`id = $1 and status = 'cancelled' and last_error = 'expired'`, expired))
				require.Equal(t, 1, r.Count(`payload = '7' and status = 'pending' and expires_at = `+plannedTime+` + '1 h' and `+reminded))
			})
		}
	}
}

func TestEachJobOfABatchWithoutKeysGetsItsOwnExpiry(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for _, hours := range [][]time.Duration{{1, 1, 1}, {1, 0, 48}, {0, 2}} {
		var items []rebase.Item
		for i, h := range hours {
			items = append(items, rebase.Item{Task: "t", Payload: i, Options: &options{ExpiresIn: h * time.Hour}})
		}
		for i, made := range enqueue(r, items...) {
			if hours[i] == 0 {
				require.Nil(t, r.Job(made.ID).ExpiresAt)
			} else {
				require.Equal(t, 1, r.Count(`id = $1 and payload = to_jsonb($2::int) and expires_at = run_at + $3 and `+reminded, made.ID, i, hours[i]*time.Hour))
			}
		}
	}
	require.Equal(t, 6, harness.Ask[int](r, `select count(*) from rebase.expiry_reminders where at <= now() + '24 h'`))
}
