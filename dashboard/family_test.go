package dashboard_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestThePreviewOfAParentOffersItsFamily(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	inner := &rebase.EnqueueOptions{Children: slices.Repeat([]rebase.Item{{Task: "leaf"}}, 10)}
	id := harness.Itoa(s.Enqueue("root", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "middle", Options: inner}}}))
	s.Enqueue("leaf", nil)
	require.Contains(t, s.get("confirm?do=run&id="+id).text(), "1 pending")
	one := s.get("confirm?do=cancel&id=" + id)
	require.Contains(t, one.text(), "Its children do not change: 1 pending")
	all := s.get(one.links("family")[0])
	require.Contains(t, all.heading(), "Cancel 12 unfinished jobs in the family of job "+id)
	require.Contains(t, all.text(), "--family "+id)
	require.NotContains(t, all.text(), "Only the first", "these could be children without their parent")
	require.Contains(t, s.post(all.links("confirm?")[0], nil).text(), "12 jobs were cancelled")
	require.Equal(t, 1, s.Count(`status = 'pending'`))
}
