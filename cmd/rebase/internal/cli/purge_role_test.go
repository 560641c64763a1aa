package cli_test

import (
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// urlAs returns the address of the desk's database for sessions with the given role.
func (d *desk) urlAs(role string) string {
	address, err := url.Parse(pgtest.URL(d.t, d.pool))
	require.NoError(d.t, err)
	query := address.Query()
	query.Set("role", role)
	address.RawQuery = query.Encode()
	return address.String()
}

// A grant on all tables does not cover the tables of later migrations.
func TestPurgeWithoutAccessToDetailsDeletesOnlyPlainJobs(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	parent := d.enqueue("report", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "part"}}})
	d.end(d.enqueue("part", &rebase.EnqueueOptions{Parent: parent}), rebase.StatusSucceeded, time.Hour, "")
	d.ended(2, "plain", rebase.StatusSucceeded, time.Hour)
	role := "purger_" + d.pool.Config().ConnConfig.Database // roles belong to the whole server
	d.exec(fmt.Sprintf(`create role %s; grant usage on schema rebase to %[1]s; grant select, update, delete on rebase.jobs to %[1]s`, role))
	defer d.exec(fmt.Sprintf(`drop owned by %s; drop role %[1]s`, role))
	r := d.run("purge", "--older-than", "1m", "--yes", "--database-url", d.urlAs(role))
	require.Equal(t, "deleted 2 jobs\n", r.out, r.err)
	require.Zero(t, r.code)
	require.Contains(t, r.err, "cannot read rebase.details")
	require.Equal(t, 1, d.count(`status = 'succeeded'`))
}
