package database_test

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAPageOfASearchIsLimitedInBytes(t *testing.T) {
	t.Parallel()
	d, err := database.Open(pgtest.New(t).Config(), otherschema.Schema, time.Minute, io.Discard)
	require.NoError(t, err)
	defer d.Pool.Pool.Close()
	// The text of each payload has a megabyte.
	_, err = d.Pool.Exec(t.Context(), `insert into rebase.jobs (task, payload)
		select 'x', to_jsonb(array_fill(1e99999, array[10])) from generate_series(1, 20)`)
	require.NoError(t, err)
	s := &database.Search{DB: d, Statuses: []string{""}, Payloads: listing.WholePayloads}
	pages := map[*rebase.Job]int{} // by their last jobs; nil at the end of the search
	require.NoError(t, s.Each(t.Context(), 0, func(*rebase.Job) error {
		pages[s.Last]++
		return nil
	}))
	require.Len(t, pages, 2)
	require.Equal(t, 3, pages[nil])
}
