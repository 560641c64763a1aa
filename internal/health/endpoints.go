package health

import (
	"fmt"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/webhook"
)

// Endpoints of webhooks that do not accept deliveries. All customers share one task, so a finding names the lane and never the task.

// ofEndpoint adds the endpoint if the finding is about a lane of webhooks.
func (f Finding) ofEndpoint() Finding {
	if f.Task == webhook.Task {
		f.Endpoint = f.Lane
	}
	return f
}

const examinedEndpoints = 1000

// A failing endpoint has deliveries that wait for a retry.
type failing struct {
	ID       string
	Retrying int
	Capped   bool
	Job      int64 // the latest failure
}

// failingSQL returns the endpoints with ten retries, or with a delivery that has failed three times: an endpoint with ordered deliveries has
// only one retry. It relies on jobs_unfinished, and reads $2 deliveries in all, at least 10 of each lane. Those that are due last come
// first, because they have failed.
func failingSQL(a schema.Access) string {
	return eachLaneSQL + `, share as materialized (
  select greatest($2 / greatest(count(l.lane), 1), 10) as n from lanes l
)
select l.lane, c.n, c.n = share.n, c.job
from lanes l
cross join share
cross join lateral (
  select count(*)::int as n, max(x.attempts) as attempts, (array_agg(x.id order by x.updated_at desc))[1] as job
  from (
    select p.id, p.status, p.attempts, p.updated_at
    from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = $1 and p.lane = l.lane and p.run_at < ` + schema.Parked + `
    order by p.run_at desc, p.id desc
    limit share.n
  ) x
  where x.status = 'pending' and x.attempts > 0
) c
where (c.n >= 10 or c.attempts >= 3)
and not exists (select from ` + a.Rows(schema.Limits) + ` o where o.task = $1 and o.lane = l.lane and o.paused)
order by c.n desc, l.lane
limit $4`
}

func (st *state) endpoints() (list []Finding) {
	t := st.task(webhook.Task)
	mayRetry := t.Retrying != 0 || t.Capped
	if t.Paused || !mayRetry {
		return nil
	}
	for _, e := range rows[failing](st, failingSQL(st.access), t.Task, rebase.StatsCap, examinedEndpoints, shown) {
		j := st.explain(e.Job).Job
		lane := st.lane(t.Task, e.ID)
		f := Finding{Kind: KindEndpoint, Short: "an endpoint does not accept deliveries", Task: t.Task, Lane: lane.whole, Job: e.Job,
			Status: rebase.StatusPending, Action: lane.action(PauseLane),
			Text: "An endpoint does not accept deliveries: ", Strong: jobsWait(e.Retrying, e.Capped) + " for a retry", Rest: ".",
			Next: "Inform its owner. Pause its lane until it is repaired: paused deliveries use no attempt, and other endpoints continue."}
		if lane.text != "" {
			f.Short = "endpoint " + lane.text + " does not accept deliveries"
			f.Text = fmt.Sprintf("Endpoint “%s” does not accept deliveries: ", lane.text)
		}
		if j.LastError != "" {
			f.Rest += " The latest failed" + with(j.LastError) + "."
		}
		if len(list) == 0 {
			f.cause = failuresOf(t.Task)
		}
		list = append(list, f.ofEndpoint())
	}
	return list
}
