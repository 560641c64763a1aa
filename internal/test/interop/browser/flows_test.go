package browser_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// each runs a flow in three ways: with a mouse, with the keyboard alone, and at a zoom of 200 %. The last way also uses the
// mouse, so only the long check runs the first.
func each(t *testing.T, flow func(u *user)) {
	t.Parallel()
	chromium(t)
	for name, way := range map[string]struct {
		width    int
		scale    float64
		keyboard bool
	}{"mouse": {1280, 1, false}, "keyboard": {1280, 1, true}, "zoom of 200 %": {640, 2, false}} {
		t.Run(name, func(t *testing.T) {
			if name == "mouse" {
				pgtest.InLong(t)
			}
			u := newUser(t, way.width, 900/int(way.scale), way.scale)
			u.keyboard = way.keyboard
			flow(u)
		})
	}
}

const (
	search = `//input[@name="find"]`
	filter = `//summary[.="Filter"]`
)

func TestAUserFindsAJobByItsKeyAndReadsWhyItDoesNotRun(t *testing.T) {
	each(t, func(u *user) {
		u.EnqueueMany("other", 60, nil)
		id := u.Enqueue("reprot", harness.Keyed("order-58122"))
		u.open("")
		u.leads(func() { u.types(search, "order-58122\r") })
		u.sees("1 job with the key order-58122")
		u.activate(`//tbody//a`)
		u.sees(`No live worker serves task "reprot"`)
		require.Contains(u.t, eval[string](u, `location.search`), harness.Itoa(id))
	})
}

func TestAUserRedrivesTenDeadLettersChecksThemAndRedrivesTheRest(t *testing.T) {
	each(t, func(u *user) {
		var repaired atomic.Bool
		u.EnqueueMany("sync-crm", 25, nil)
		u.Handle("sync-crm", nil, func(context.Context, *rebase.Job) error {
			if !repaired.Load() {
				return rebase.Permanent(errors.New("connection refused"))
			}
			return nil
		})
		u.open("")
		u.seesLater("25 jobs failed for good")
		repaired.Store(true)
		u.activate(`//a[.="See the errors"]`)
		u.sees("25 jobs of sync-crm have failed for good with the same error")
		u.activate(`//a[.="Redrive…"]`)
		u.sees("Redrive 25 dead letters of sync-crm")
		u.activate(`//button[.="Only the first 10"]`)
		u.seesLater("Of the 10 jobs that were redriven, 10 have succeeded.")
		u.activate(`//a[.="Redrive the others…"]`)
		u.sees("Redrive 15 dead letters of sync-crm")
		u.activate(`//button[.="Redrive 15 jobs"]`)
		u.sees("15 jobs were redriven.")
		u.sees("No job of sync-crm has failed for good")
	})
}

func TestAUserPausesATaskAndResumesIt(t *testing.T) {
	each(t, func(u *user) {
		u.Handle("newsletter", nil, func(context.Context, *rebase.Job) error { return nil })
		u.open("")
		u.seesLater("newsletter")
		u.activate(`//button[@aria-label="Pause newsletter"]`)
		u.sees("newsletter has been paused for")
		id := u.Enqueue("newsletter", nil)
		u.activate(`//button[@aria-label="Resume newsletter"]`)
		u.sees("All is well")
		u.Until(func() bool {
			j, err := u.Q.Job(u.t.Context(), id)
			return err == nil && j.Status == rebase.StatusSucceeded
		}, "the job runs")
	})
}

func TestAUserCancelsTheJobsThatAFilterSelects(t *testing.T) {
	each(t, func(u *user) {
		spam := u.EnqueueMany("send-receipt", 12, &rebase.EnqueueOptions{Lane: "customer-7", Delay: time.Hour})
		other := u.Enqueue("send-receipt", &rebase.EnqueueOptions{Lane: "customer-8", Delay: time.Hour})
		u.open("jobs")
		if eval[bool](u, `getComputedStyle(%s).display !== "none"`, at(filter)) { // it is folded on small screens
			u.press(filter)
		}
		u.types(`//input[@name="lane"]`, "customer-7")
		u.activate(`//button[.="Filter"]`)
		u.sees("12 jobs in lane customer-7")
		u.chooses(`//input[@value="picked"]`, `//input[@value="all"]`)
		u.activate(`//button[.="Cancel…"]`)
		u.sees("Cancel 12 unfinished jobs in lane customer-7?")
		u.sees("The first 10 of the 12")
		u.types(`//input[@name="reason"]`, "sent twice")
		u.activate(`//button[.="Cancel 12 jobs"]`)
		u.sees("12 jobs were cancelled.")
		j, err := u.Q.Job(u.t.Context(), spam[11])
		require.NoError(u.t, err)
		require.Equal(u.t, "cancelled by ann: sent twice", j.LastError)
		j, err = u.Q.Job(u.t.Context(), other)
		require.NoError(u.t, err)
		require.Equal(u.t, rebase.StatusPending, j.Status)
	})
}
