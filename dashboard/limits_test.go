package dashboard_test

// The buttons for one lane change only its pause or its hold.

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestTheButtonsOfALaneKeepAConcurrentChangeOfItsLimits(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.limits (task, lane, slots, reason, held_until) values ('a', 'acme', 1, 'slow', now() + interval '1 hour')`)
	for _, c := range []struct{ do, want string }{
		{"pause-lane", "2, paused, held, paused by ann; slow"},
		{"resume-lane", "3, held, slow"},
		{"end-hold", "4, slow"},
	} {
		tx := s.Begin(pgx.TxOptions{})
		_, err := tx.Exec(t.Context(), `update rebase.limits set slots = slots + 1`)
		require.NoError(t, err)
		status := make(chan int, 1)
		go func() {
			w := httptest.NewRecorder()
			s.ServeHTTP(w, harness.Press(t.Context(), prefix+"?task=a&lane=acme&do="+c.do, nil))
			status <- w.Code
		}()
		s.LockWaits(1)
		require.NoError(t, tx.Commit(t.Context()))
		require.Equal(t, http.StatusSeeOther, harness.Await(t, status))
		require.Equal(t, c.want, harness.Ask[string](s.Rig, `
			select concat_ws(', ', slots, case when paused then 'paused' end, case when held_until > now() then 'held' end, reason)
			from rebase.limits`))
	}
}

func TestResumingALaneWithoutOtherLimitsKeepsItsHold(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.limits (task, lane, paused, reason, held_until) values ('a', 'acme', true, 'unpaid', now() + interval '1 hour')`)
	s.post("?do=resume-lane&task=a&lane=acme", nil)
	require.Equal(t, []bool{true}, harness.List[bool](s.Rig, `select not paused and reason is null and held_until > now() from rebase.limits`))
}

func TestTheLogNamesTheTaskAndTheLaneOfAnAction(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.post("task?do=pause-lane&task=a&lane=acme", nil)
	require.Equal(t, prefix+"task?task=a", s.last)
	require.Len(t, s.Log.Matching("an operator acted", "task=a", "lane=acme"), 1)
}
