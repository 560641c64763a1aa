package dashboard_test

// The durations and the notes of the list of jobs.

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestTheListShowsTheDurationOfTheLastRunWithoutLaterWaits(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	ids := s.EnqueueMany("fetch", 4, nil)
	require.NotContains(t, s.get("jobs").text(), "Duration")

	s.Exec(`update rebase.jobs set attempts = 1, runs = 1, started_at = now() - interval '1 hour', history = jsonb_build_array(jsonb_build_object(
		'attempt', 1, 'run', 1, 'outcome', 'failed', 'started_at', now() - interval '1 hour', 'ended_at', now() - interval '3591.6 s'))`)
	require.NoError(t, s.Q.Cancel(t.Context(), ids[0], ""))
	require.NoError(t, s.Q.MarkSucceeded(t.Context(), ids[1], ""))
	require.Equal(t, 4, strings.Count(s.get("jobs").text(), "ran 8.4 s"))

	s.Exec(`update rebase.jobs set status = 'succeeded', started_at = now() - interval '2.5 s', finished_at = now() where id = $1`, ids[2])
	require.Contains(t, s.get("jobs?status=succeeded").text(), "ran 2.5 s")
	s.Exec(`update rebase.jobs set history = jsonb_set(history, '{0,outcome}', '"crashed"') where id = $1`, ids[3])
	require.NotContains(t, s.get("jobs?status=pending").text(), "Duration")

	s.Enqueue("mail", nil)
	s.Once("mail", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) })
	require.Contains(t, s.get("jobs?status=failed").text(), "attempts ran ")
}

func TestASearchInPayloadsStatesThatItMissesTheBodiesOfWebhooks(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("mail", nil)
	for query, want := range map[string]bool{"payload=A-4711": true, "payload=x&task=webhook-delivery": true, "payload=x&task=mail": false, "error=x": false} {
		require.Equal(t, want, strings.Contains(s.get("jobs?"+query).text(), "does not see the bodies of webhooks"), query)
	}
}
