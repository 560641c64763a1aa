package dashboard_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestASourceAndItsSubscriberLinkToEachOther(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.subscriptions (topic, task) values ('cancelled:checkout', 'release')`)
	source := s.Enqueue("checkout", nil)
	require.NoError(t, s.Q.Cancel(t.Context(), source, ""))
	subscriber := s.Explain(source).Subscribers[0]
	require.Contains(t, s.get(fmt.Sprint("job?id=", source)).body, fmt.Sprintf(`<dt>Subscribers</dt><dd><a href="job?id=%d">`, subscriber))
	require.Contains(t, s.get(fmt.Sprint("job?id=", subscriber)).body, fmt.Sprintf(`<dt>Source</dt><dd><a href="job?id=%d">`, source))
}
