package claimer

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/worker/claimer/claimsql"
	"github.com/rebasejobs/rebase/internal/worker/claimer/floor"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/claimer/rejected"
	"github.com/rebasejobs/rebase/internal/worker/claimer/stop"
	"github.com/rebasejobs/rebase/internal/worker/claimer/turns"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// Each fetch of a claim becomes one statement of package claimsql, with a token of its own. This file computes its
// parameters and reads its rows.

// A fetch is a fetch of the planner with the rows that its statement has returned.
type fetch struct {
	*turns.Fetch
	claim *dispatch.Claim
	onRow func(pgx.Rows) // reads the further columns of a skim; nil in a claim

	at      time.Time                // of the claim, by the database's clock
	runAts  []time.Time              // of the jobs
	broken  []error                  // of rows that cannot be read
	cut     bool                     // some jobs are surplus
	tops    map[floor.Lane]floor.Key // the highest key that was claimed from each lane
	cleared int                      // the expired jobs that clearHeads has cancelled before the fetch
	listed  []rejected.Job           // in place of the jobs, if the variant only lists them
}

func newFetch(f *turns.Fetch) *fetch {
	token := rand.Int64N(1<<63-1) + 1 // a fence is positive
	return &fetch{Fetch: f, claim: &dispatch.Claim{Token: token}}
}

// fetchesOf returns the statements of a claim, and the fetches that they fill.
func (k *Claimer) fetchesOf(v claimsql.Variant, c *planner.Claim) (fetches []*fetch, statements []pg.Statement) {
	for _, planned := range c.Fetches {
		f := newFetch(planned)
		fetches = append(fetches, f)
		v.Batches = f.SharesSlots()
		v.ByLane = f.Parts[0].ByLane
		switch {
		case f.Isolated:
			statements = append(statements, k.countedClaim(v, f, claimsql.ClaimIsolated, nil)...)
		case f.Counted:
			statements = append(statements, k.countedClaim(v, f, claimsql.ClaimCounted, k.lanesOf(f, c.FromHeads))...)
		default:
			statements = append(statements, k.plainClaim(v, f, k.lanesOf(f, c.FromHeads)))
		}
	}
	return fetches, statements
}

// lanesOf returns the names and the floors of a fetch's lanes.
func (k *Claimer) lanesOf(f *fetch, fromHeads bool) pg.Args {
	var names []string
	var ats []time.Time
	var ids []int64
	for _, p := range f.Parts {
		for _, name := range p.Lanes {
			from := floor.Lowest
			if !fromHeads {
				from = k.Floors.Start(floor.Lane{Task: p.Task.Name, Name: name})
			}
			names = append(names, name)
			ats = append(ats, from.At)
			ids = append(ids, from.ID)
		}
	}
	return pg.Args{"lanes": names, "floor_ats": ats, "floor_ids": ids}
}

func (k *Claimer) plainClaim(v claimsql.Variant, f *fetch, lanes pg.Args) pg.Statement {
	var tasks []string
	var firsts, lasts, wants, shares []int32
	var n int32
	for _, p := range f.Parts {
		tasks = append(tasks, p.Task.Name)
		wants = append(wants, int32(p.Want))
		shares = append(shares, int32(p.Share))
		firsts = append(firsts, n+1)
		n += int32(len(p.Lanes))
		lasts = append(lasts, n)
	}
	args := pg.Args{"room": f.Wanted, "tasks": tasks, "firsts": firsts, "lasts": lasts, "wants": wants, "shares": shares}
	maps.Copy(args, lanes)
	return k.statement(v, f, claimsql.Claim, args)
}

func (k *Claimer) countedClaim(v claimsql.Variant, f *fetch, q *claimsql.Query, lanes pg.Args) []pg.Statement {
	p := f.Parts[0]
	t := k.d.Task(p.Task.Name)
	args := pg.Args{
		"task": t.Name, "room": f.Wanted, "sharers": p.Sharers(), "rate": t.Rate, "burst": t.Burst,
		"lane_slots": t.LaneLimit, "lane_rate": t.LaneRate, "lane_burst": t.LaneBurst,
		"per_slot": p.PerSlot, "reserve": t.Reserve, "lane_reserve": t.LaneReserve,
	}
	maps.Copy(args, lanes)
	return []pg.Statement{{SQL: claimsql.Lock, Args: []any{t.Name}}, k.statement(v, f, q, args)}
}

// statement returns the claim statement for a fetch. It adds the arguments that all claims have to args.
func (k *Claimer) statement(v claimsql.Variant, f *fetch, q *claimsql.Query, args pg.Args) pg.Statement {
	maps.Copy(args, pg.Args{"token": f.claim.Token, "worker": k.Worker, "lease": pg.Interval(time.Duration(k.Lease)), "starts": !f.Ahead})
	st := v.Statement(q, args)
	st.Rows = func(rows pgx.Rows) error { return f.read(rows, k.NewReader()) }
	if v.List {
		st.Rows = f.readListed
	}
	return st
}

// growth is the factor by which the room for the jobs of a fetch grows. Attempts are large: the small steps of append
// would allocate each of them three times, and room for all that were wanted would stay in memory with a single job.
const growth = 50

// jobColumns includes the columns parent, conditions and versioned.
const jobColumns = schema.ClaimColumnCount + 3

// read reads jobs. A row that cannot be read does not affect the others: its job is given back after the claim is
// committed.
func (f *fetch) read(rows pgx.Rows, readJob Reader) error {
	f.claim.Attempts = nil
	f.runAts = nil
	f.broken = nil
	budget := newBudget(f.Fetch)
	for rows.Next() {
		if f.onRow != nil {
			f.onRow(rows)
		}
		if f.Counted && len(f.claim.Attempts) == 0 {
			if err := f.readStop(rows); err != nil {
				return err
			}
		}
		if rows.RawValues()[0] == nil {
			continue // the row contains no job
		}
		if n := len(f.claim.Attempts); n == cap(f.claim.Attempts) && n < f.Wanted {
			f.claim.Attempts = append(make([]dispatch.Attempt, 0, min(growth*n+1, f.Wanted)), f.claim.Attempts...)
		}
		f.claim.Attempts = append(f.claim.Attempts, dispatch.Attempt{Ahead: f.Ahead, Skimmed: f.onRow != nil, Claim: f.claim})
		a := &f.claim.Attempts[len(f.claim.Attempts)-1]
		a.Size = pg.RowBytes(rows)
		if budget.drops(rows, a) {
			f.cut = true
			f.runAts = append(f.runAts, time.Time{})
			continue
		}
		if rows.RawValues()[schema.ClaimColumnCount] != nil {
			r := pg.NewRow(rows, schema.ClaimColumnCount)
			a.Detailed = true
			a.Parent = r.Int()
			a.Conditions = r.JSON()
			a.Versioned = r.Bool()
		}
		runAt, at, err := readJob(rows, a)
		if err != nil {
			f.broken = append(f.broken, err)
			a.Outcome = dispatch.Outcome{Kind: history.Broken, Err: payload.ErrorText(err)}
		} else {
			f.at = at
		}
		f.runAts = append(f.runAts, runAt)
	}
	return rows.Err()
}

// readStop reads the columns of a counted claim that follow those of the job.
func (f *fetch) readStop(rows pgx.Rows) error {
	r := pg.NewRow(rows, jobColumns)
	f.Parts[0].Share = int(r.Int())
	f.Reply.Stop = stop.Reason(r.Text(nil))
	f.Reply.Tokens = pg.Microseconds(new(r.Int()))
	raw := r.JSON()
	if f.SharesSlots() {
		if limited := r.JSON(); limited != nil {
			if err := json.Unmarshal(limited, &f.Reply.Limited); err != nil {
				return err
			}
		}
	}
	if raw == nil {
		return nil
	}
	var waits map[string]int64
	if err := json.Unmarshal(raw, &waits); err != nil {
		return err
	}
	f.Reply.Throttled = make(map[string]time.Duration, len(waits))
	for lane, us := range waits {
		f.Reply.Throttled[lane] = pg.Microseconds(&us)
	}
	return nil
}

func (f *fetch) readListed(rows pgx.Rows) error {
	for rows.Next() {
		if r := pg.NewRow(rows, 0); !r.IsNull() {
			f.listed = append(f.listed, rejected.Job{ID: r.Int(), Task: r.Text(nil)})
		}
	}
	return rows.Err()
}

// count sets what the fetch has taken from each lane. The jobs of a lane are mostly adjacent, so the maps are used once
// for each run.
func (f *fetch) count() {
	jobs := f.claim.Attempts
	f.Reply.Jobs = len(jobs)
	f.tops = map[floor.Lane]floor.Key{}
	for i := 0; i < len(jobs); {
		first, expired := i, 0
		lane := floor.Lane{Task: jobs[i].Task, Name: jobs[i].Lane}
		top := f.tops[lane]
		for ; i < len(jobs) && jobs[i].Task == lane.Task && jobs[i].Lane == lane.Name; i++ {
			key := floor.Key{At: f.runAts[i], ID: jobs[i].ID}
			if jobs[i].Expires && jobs[i].Lifetime <= 0 {
				expired++
			}
			if jobs[i].Outcome.Kind != history.Broken && top.Less(key) {
				top = key
			}
		}
		f.tops[lane] = top
		f.Took(lane.Task, lane.Name, i-first)
		f.TookExpired(lane.Task, expired)
	}
}

// advance moves the floors of the lanes that have delivered jobs. Isolated jobs are in an index of their own, which has
// no floors. Surplus jobs return to their places, so the floors must not pass them.
func (f *fetch) advance(floors *floor.Lanes) {
	if f.Isolated || f.cut {
		return
	}
	for i := range f.Parts {
		p := &f.Parts[i]
		for name, n := range p.Taken {
			lane := floor.Lane{Task: p.Task.Name, Name: name}
			if top := f.tops[lane]; top != (floor.Key{}) {
				floors.Advance(lane, top, n, p.HasMore(name), f.at)
			}
		}
	}
}
