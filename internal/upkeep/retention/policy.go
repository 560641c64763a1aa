package retention

// Retention belongs to the queue, because each worker deletes the old jobs of all tasks. A worker with a setting stores
// it once, before its first deletion. It does not store it again, so the old workers of a rolling deploy leave the new
// setting alone. Every worker reads the row before each batch, and deletes no job that the row or its own setting
// keeps.

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A Policy is a rebase.Retention with its defaults. The zero value means that none is set.
type Policy struct {
	succeeded, failed time.Duration // the times for which jobs are kept
	archive           bool
}

const (
	// indefinitely is longer than any other time, so that max selects it.
	indefinitely time.Duration = math.MaxInt64
	// longest is the longest time that ends. A row can have more than a Duration holds.
	longest = 200 * 365 * 24 * time.Hour
)

var defaults = Policy{succeeded: 3 * 24 * time.Hour, failed: 30 * 24 * time.Hour}

// NewPolicy returns the policy for the fields of a rebase.Retention.
func NewPolicy(succeeded, failed time.Duration, archive bool) Policy {
	if succeeded == 0 && failed == 0 && !archive {
		return Policy{}
	}
	return Policy{keptFor(cmp.Or(succeeded, defaults.succeeded)), keptFor(cmp.Or(failed, defaults.failed)), archive}
}

// keptFor returns the meaning of a time in an option or in the row, with the precision of the row.
func keptFor(d time.Duration) time.Duration {
	if d < 0 || d >= longest {
		return indefinitely
	}
	return d.Truncate(time.Microsecond)
}

// column is the inverse of keptFor.
func column(d time.Duration) string {
	if d == indefinitely {
		d = -time.Second
	}
	return pg.Interval(d)
}

// storePolicySQL does not rewrite an unchanged row, because a program that calls RunOnce stores it at each call.
const storePolicySQL = `
insert into rebase.retention_policy as p (succeeded, failed, archive)
values ($1::interval, $2::interval, $3::boolean)
on conflict (single) do update
set succeeded = excluded.succeeded, failed = excluded.failed, archive = excluded.archive
where (p.succeeded, p.failed, p.archive) <> (excluded.succeeded, excluded.failed, excluded.archive)`

const policySQL = `
select (extract(epoch from least(greatest(p.succeeded, '-1 day'), '250 years')) * 1000000)::bigint,
  (extract(epoch from least(greatest(p.failed, '-1 day'), '250 years')) * 1000000)::bigint,
  p.archive
from rebase.retention_policy p
where p.single`

// queuePolicy returns the policy of the queue, after it has stored that of the worker if necessary.
func (s *Sweep) queuePolicy(ctx context.Context) (Policy, error) {
	var round []pg.Statement
	if s.unstored {
		args := []any{column(s.Own.succeeded), column(s.Own.failed), s.Own.archive}
		round = append(round, pg.Statement{SQL: storePolicySQL, Args: args})
	}
	queue := cmp.Or(s.Own, defaults) // if there is no row
	var succeeded, failed int64
	round = append(round, pg.Statement{SQL: policySQL, Rows: pg.Each(func() {
		queue.succeeded = keptFor(time.Duration(succeeded) * time.Microsecond)
		queue.failed = keptFor(time.Duration(failed) * time.Microsecond)
	}, &succeeded, &failed, &queue.archive)})
	if err := s.Session.Round(ctx, s.Lease.Round(), round...); err != nil {
		return Policy{}, err
	}
	s.unstored = false
	return queue, nil
}

// keeps returns the time for which this worker must keep the jobs of a kind.
func (s *Sweep) keeps(ctx context.Context, k kind) (time.Duration, error) {
	queue, err := s.queuePolicy(ctx)
	if err != nil {
		return 0, err
	}
	if queue.archive && !s.Own.archive {
		s.warnOnce(queue, "rebase: this worker deletes no old jobs, because the queue's Retention has an Archive; "+
			"if no worker has that function any more, set a Retention without it")
		return indefinitely, nil
	}
	if s.Own != (Policy{}) && s.Own != queue {
		s.warnOnce(queue, "rebase: a worker that started later has stored another Retention for the queue; this worker applies the longer times")
	}
	if k == deadLetters {
		return max(queue.failed, s.Own.failed), nil
	}
	return max(queue.succeeded, s.Own.succeeded), nil
}

// warnOnce logs a warning about the policy of the queue, unless the last warning was about the same one.
func (s *Sweep) warnOnce(queue Policy, message string) {
	if s.warnedOf != queue {
		s.warnedOf = queue
		s.Log.Warn(message, "worker", s.Worker)
	}
}
