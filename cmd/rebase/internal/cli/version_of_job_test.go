package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestShowGivesTheVersionOnlyOfAJobThatNeedsOne(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("order", nil)
	require.NotContains(t, d.ok("show", "1")+d.ok("show", "1", "--json"), "version")

	d.exec(`insert into rebase.steps (job, kind, name, value) values (1, 'code', '', '2')`)
	require.Regexp(t, `(?m)^version +2$`, d.ok("show", "1"))

	d.exec(`insert into rebase.steps (job, kind, name, value) values (1, 'code', 'patch', '3')`)
	require.Regexp(t, `(?m)^version +2; a patch needs a worker with at least Version 3$`, d.ok("show", "1"))
	require.Contains(t, d.ok("show", "1", "--json"), `"version":2,"needed_version":3`)

	d.exec(`delete from rebase.steps where name = ''`)
	require.Regexp(t, `(?m)^version +0; a patch needs`, d.ok("show", "1"))
}
