package recorder

import (
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// Nearly all results are plain: the first attempt has succeeded. Such results are written by claim, without locking
// the rows first, which saves a tenth of the work. The statement then waits for a row that another session has locked,
// at most 2 ms. After that, the results are sent again by a statement that passes over locked rows, and so are all
// others for a while.

// setSucceeded begins each statement. Jobs that were claimed ahead have no started_at yet. They started at most $3 ago.
const setSucceeded = `
update rebase.jobs j
set status = 'succeeded', fence = -j.fence, finished_at = now(), updated_at = now(), locked_until = null,
  started_at = coalesce(j.started_at, now() - $3::interval)`

// ofClaim selects jobs of the claim $2. If the update has waited for a row, PostgreSQL compares the fence again. The
// first condition is evaluated once, before any row is read.
const ofClaim = `
where (select set_config('lock_timeout', '2', true)) is not null
and j.fence = $2::bigint`

// succeedSQL ends the jobs $1.
const succeedSQL = setSucceeded + ofClaim + ` and j.id = any($1::bigint[])`

// succeedRangeSQL ends all jobs from $1 to $4. Jobs that were enqueued together have consecutive ids. One search in the
// primary key for all of them saves an eighth of the work.
const succeedRangeSQL = setSucceeded + ofClaim + ` and j.id between $1::bigint and $4::bigint`

// restoreTimeoutSQL ends the 2 ms of ofClaim in a round that does more than write plain successes. Such a round may
// notify, and its commit then waits for a lock that another notifying transaction holds until it has been written to
// disk.
const restoreTimeoutSQL = `select ` + pg.SetLockTimeout

// shortestRange is the number of consecutive ids that are worth a statement of their own.
const shortestRange = 150

// succeedFreeSQL ends jobs of several claims, whose tokens are $2, and passes over locked rows.
const succeedFreeSQL = setSucceeded + `
where j.ctid = any(array(
  select x.ctid
  from rows from (unnest($1::bigint[]), unnest($2::bigint[])) as u (id, fence)
  cross join lateral (
    select p.ctid
    from rebase.jobs p
    where p.id = u.id and p.fence = u.fence
    limit 1
    for no key update skip locked
  ) x
))`

// fewJobs is the number of jobs in a claim for which a statement of its own is worth it.
const fewJobs = 50

// succeed returns the statements that write the plain successes of a round.
func (r *Recorder) succeed(round *dispatch.Round) []pg.Statement {
	ids, fences := fencesOf(round.Plain)
	byClaim := map[int64][]int64{}
	now := time.Now()
	oldest := now
	for _, a := range round.Plain {
		byClaim[a.Claim.Token] = append(byClaim[a.Claim.Token], a.ID)
		if a.Ahead {
			oldest = loop.Min(oldest, a.Began())
		}
	}
	ago := pg.Interval(now.Sub(oldest))
	count := func(rows pgx.Rows) error {
		rows.Close()
		round.Succeeded += rows.CommandTag().RowsAffected()
		return rows.Err()
	}
	scattered := len(byClaim) > 1 && len(ids) < fewJobs*len(byClaim)
	round.Free = scattered || now.Before(r.free.until)
	if round.Free {
		return []pg.Statement{{SQL: succeedFreeSQL, Args: []any{ids, fences, ago}, Rows: count}}
	}
	all := make([]pg.Statement, 0, len(byClaim))
	for token, some := range byClaim {
		ranges, rest := splitRanges(some)
		for _, ends := range ranges {
			all = append(all, pg.Statement{SQL: succeedRangeSQL, Args: []any{ends[0], token, ago, ends[1]}, Rows: count})
		}
		if len(rest) > 0 {
			all = append(all, pg.Statement{SQL: succeedSQL, Args: []any{rest, token, ago}, Rows: count})
		}
	}
	if len(round.Others)+len(round.Offers) > 0 || round.Detailed {
		all = append(all, pg.Statement{SQL: restoreTimeoutSQL})
	}
	return all
}

// splitRanges sorts the ids. It returns the first and the last id of each long range without gaps, and all other ids.
func splitRanges(ids []int64) (ranges [][2]int64, rest []int64) {
	slices.Sort(ids)
	for len(ids) > 0 {
		n := 1
		for n < len(ids) && ids[n] == ids[n-1]+1 {
			n++
		}
		if n >= shortestRange {
			ranges = append(ranges, [2]int64{ids[0], ids[n-1]})
		} else {
			rest = append(rest, ids[:n]...)
		}
		ids = ids[n:]
	}
	return ranges, rest
}

// rowIsLocked returns the results of a round to the outbox if succeedSQL has met a locked row. It reports false if the
// round did not contain that statement.
func (r *Recorder) rowIsLocked(round *dispatch.Round) bool {
	if round.Free || len(round.Plain) == 0 {
		return false
	}
	r.free.begin(time.Now())
	r.d.PutBack(round, true)
	return true
}

// A fallback is the time in which results pass over locked rows.
type fallback struct {
	until time.Time
	span  time.Duration
}

// begin starts a fallback after a lock timeout. It lasts 1 s, or twice as long as the last one if that ended recently.
// Rounds that succeeded in between do not shorten it: on a busy server, some rounds also wait for the lock that extends
// the table, and each timeout wastes a round and writes an error into the server's log.
func (f *fallback) begin(now time.Time) {
	if now.Sub(f.until) > 10*time.Second {
		f.span = 0
	}
	f.span = min(max(2*f.span, time.Second), time.Minute)
	f.until = now.Add(f.span)
}
