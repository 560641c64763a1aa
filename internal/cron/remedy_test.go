package cron_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/cron"
)

func TestAZoneInAnExpressionGetsTheAdviceToSetZone(t *testing.T) {
	t.Parallel()
	for _, expr := range []string{"0 0 * * * UTC", "0 6 * * 1-5 Europe/Berlin", "@daily UTC", "TZ=UTC 0 0 * * *"} {
		_, err := cron.Parse(expr)
		require.ErrorContains(t, err, "set the schedule's Zone", expr)
	}
	for _, withSeconds := range []string{"0 0 12 * * MON", "0 0 12 * * MON/2", "0 0 12 * * L"} {
		_, err := cron.Parse(withSeconds)
		require.ErrorContains(t, err, "6 fields", withSeconds)
	}
}

func TestTheErrorForAnUnknownZoneNamesTheImport(t *testing.T) {
	t.Parallel()
	_, err := cron.LoadZone("Asia/Newtown")
	require.ErrorContains(t, err, `import _ "time/tzdata"`)
}
