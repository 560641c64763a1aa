package dashboard_test

import (
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestThePagesShowAnExpiryAndACopyGetsOneOfItsOwn(t *testing.T) {
	t.Parallel()
	s := redacting(t, func(*rebase.Job) {})
	id := s.Enqueue("mail", &rebase.EnqueueOptions{Delay: time.Hour, ExpiresIn: 10 * time.Minute})
	number := harness.Itoa(id)
	require.Contains(t, s.get("job?id="+number).text(), " and expires in 1h")
	require.Contains(t, s.get("copy?id="+number).body, `name="expires_in" value="10m0s"`)

	copyWith := func(expiry string) string {
		return s.post("copy?do=copy&id="+number, url.Values{"payload": {"1"}, "expires_in": {expiry}}).text()
	}
	require.Contains(t, copyWith("soon"), "is not a duration above 0")
	copyWith("10m0s")
	copyWith("")
	require.Equal(t, 10*time.Minute, s.Job(id+1).ExpiresAt.Sub(s.Job(id+1).RunAt))
	require.Nil(t, s.Job(id+2).ExpiresAt)

	s.Exec(`update rebase.jobs set expires_at = now() where id = $1`, id)
	require.Contains(t, s.get("job?id="+number).text(), "expired, and will be cancelled")
	s.Exec(`select rebase.expire(array[$1::bigint], 0)`, id)
	require.Contains(t, s.get("job?id="+number).text(), "expired, and was cancelled")

	require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: harness.DistantCron(), Task: "mail", ExpiresIn: 10 * time.Minute}))
	require.Contains(t, s.get("schedule?schedule=s").text(), "They expire after 10 min.")
}
