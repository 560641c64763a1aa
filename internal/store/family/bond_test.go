package family

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEachRowOfTheTableOfBonds(t *testing.T) {
	t.Parallel()
	const child = 7
	type event func(log *journal, at time.Time)
	start := func(name string) event {
		return func(log *journal, at time.Time) {
			log.starts[child] = append(log.starts[child], entry{name: name, at: at})
		}
	}
	act := func(name string) event {
		return func(log *journal, at time.Time) { log.acts = append(log.acts, entry{name: name, at: at}) }
	}
	failure := func(name string, kept bool) event {
		return func(log *journal, at time.Time) { log.failures["result of "+name] = entry{at: at, kept: kept} }
	}
	wait := func(open bool) event {
		return func(log *journal, at time.Time) { log.waits[child] = entry{at: at, open: open} }
	}
	awaitChildren := func(log *journal, at time.Time) {
		log.forAll = append(log.forAll, entry{at: at})
		act("")(log, at)
	}
	awaitsChildren := func(log *journal, at time.Time) { log.forAll = append(log.forAll, entry{at: at, open: true}) }
	card, fails, timesOut := start("card"), failure("card", false), wait(false)

	for name, c := range map[string]struct {
		status string
		events []event
		bond   Bond
		step   string
	}{
		"has lost its steps":                         {"pending", nil, Orphaned, ""},
		"falls back and succeeds":                    {succeeded, []event{card, fails, act("invoice")}, Reacted, "invoice"},
		"falls back and dies":                        {failed, []event{card, act("reserve"), fails, act("invoice"), act("ship")}, Reacted, "invoice"},
		"falls back and is cancelled":                {cancelled, []event{card, fails, act("invoice")}, Reacted, "invoice"},
		"has begun a step that is not stored":        {"running", []event{card, failure("card", true)}, Reacted, ""},
		"returns the child's id from a later step":   {failed, []event{card, fails, start("note"), act("note")}, Reacted, "note"},
		"returns that id from an earlier step":       {failed, []event{start("count"), card, fails, act("invoice")}, Reacted, "invoice"},
		"acts after a timeout":                       {failed, []event{card, timesOut, act("invoice")}, Passed, "invoice"},
		"acts after AwaitChildren":                   {"pending", []event{card, awaitChildren, act("report")}, Passed, "report"},
		"succeeds with the failure":                  {succeeded, []event{card, fails}, Finished, ""},
		"succeeds after a timeout":                   {succeeded, []event{card, timesOut}, Finished, ""},
		"succeeds after AwaitChildren":               {succeeded, []event{card, awaitChildren}, Finished, ""},
		"is marked as succeeded while it waits":      {succeeded, []event{card, wait(true)}, Finished, ""},
		"still awaits other children":                {"pending", []event{card, fails}, Holding, ""},
		"returns the failure":                        {failed, []event{card, act("reserve"), fails}, Needed, ""},
		"is cancelled with the failure":              {cancelled, []event{card, fails}, Needed, ""},
		"acts, awaits and returns the failure":       {failed, []event{card, timesOut, act("remind"), fails}, Needed, ""},
		"returns the failure of another child":       {failed, []event{card, awaitChildren, failure("ship", false)}, Needed, ""},
		"still waits for the child":                  {"pending", []event{card, wait(true), act("parallel")}, Needed, ""},
		"still awaits all children":                  {"pending", []event{card, awaitsChildren, act("parallel")}, Needed, ""},
		"has not acted after a timeout":              {"pending", []event{card, act("reserve"), timesOut}, Needed, ""},
		"awaits the child again after AwaitChildren": {"pending", []event{card, awaitChildren, act("report"), wait(true)}, Needed, ""},
		"acts between two calls of AwaitChildren":    {"pending", []event{card, awaitChildren, act("report"), awaitsChildren}, Passed, "report"},
		"notes the child's id after AwaitChildren":   {"pending", []event{card, awaitChildren, start("note"), act("note")}, Passed, "note"},
		"never waits":                                {succeeded, []event{card, act("ship")}, Needed, ""},
		"has awaited only earlier children":          {succeeded, []event{awaitChildren, card, act("ship")}, Needed, ""},
	} {
		t.Run(name, func(t *testing.T) {
			log := &journal{starts: map[int64][]entry{}, failures: map[string]entry{}, waits: map[int64]entry{}}
			for i, happen := range c.events {
				happen(log, time.Unix(int64(i), 0))
			}
			bond, step := log.judge(child, c.status)
			require.Equal(t, c.bond, bond)
			require.Equal(t, c.step, step)
		})
	}
}

func TestARepairLeavesChildrenThatAreReplacedOrWereNotChecked(t *testing.T) {
	t.Parallel()
	parent := &job{id: 1, status: failed}
	tr := &tree{jobs: map[int64]*job{1: parent}}
	for id, bond := range map[int64]Bond{2: Reacted, 3: Needed, 4: 0} {
		tr.jobs[id] = &job{id: id, status: failed, started: true, parent: parent, link: Link{Parent: 1, Child: id, Bond: bond}}
		parent.children = append(parent.children, tr.jobs[id])
	}
	o := Outlook{Rounds: map[int64]int{}}
	repaired := o.judge(tr.units([]int64{2, 3, 4}), map[int64]bool{2: true, 3: true, 4: true})
	require.Equal(t, []int64{1, 3}, repairOf(repaired).IDs)
	require.Equal(t, []int64{2}, o.Continued)
	require.Equal(t, []Link{tr.jobs[2].link}, o.Keeping)
}

func TestARepairTakesAtMost200JobsAndChildrenFirst(t *testing.T) {
	t.Parallel()
	u := unit{{id: 1, status: cancelled}}
	for id := range int64(200) {
		u = append(u, &job{id: id + 2, status: failed})
	}
	r := repairOf([]unit{u})
	require.Len(t, r.IDs, 200)
	require.Equal(t, Repair{IDs: r.IDs, Failed: true, More: true}, r)
	require.EqualValues(t, 2, r.IDs[0], "the parent waits for the next repair")

	r = repairOf([]unit{u[:200]})
	require.Equal(t, Repair{IDs: r.IDs, Failed: true, Cancelled: true}, r)
	require.Equal(t, Repair{IDs: []int64{1, 2}, Failed: true, Cancelled: true}, repairOf([]unit{u[:1], u[1:2]}))
	require.Equal(t, Repair{IDs: []int64{1}, Cancelled: true}, repairOf([]unit{u[:1]}))
}
