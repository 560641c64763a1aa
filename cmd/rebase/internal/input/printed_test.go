package input_test

import (
	"net/url"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/notation"
	"github.com/rebasejobs/rebase/internal/display/selection"
)

// An operator copies times and durations between the terminal and the dashboard.

var now = time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)

// requireFiltersRead checks that the filters of the command line and of the dashboard read the same time.
func requireFiltersRead(t *testing.T, want time.Time, text string) {
	t.Helper()
	flags := new(input.Filter)
	cmd := new(cobra.Command)
	flags.AddTo(cmd, 0)
	require.NoError(t, cmd.Flags().Set("created-after", text))
	typed := flags.Filter(now)
	require.WithinDuration(t, want, typed.CreatedAfter, 0, text)
	addressed, err := (&selection.Reader{Now: now}).Filter(url.Values{"after": {text}})
	require.NoError(t, err, text)
	require.WithinDuration(t, want, addressed.CreatedAfter, 0, text)
}

func TestBothAcceptThePrintedDurations(t *testing.T) {
	t.Parallel()
	for _, d := range []time.Duration{5 * time.Second, 90 * time.Second, 90 * time.Minute, 36 * time.Hour, 7 * day, 400 * day, 1200 * day} {
		for _, text := range []string{terminal.Age(d), format.Age(d), format.Took(d), d.String()} {
			var flag input.Age
			require.NoError(t, flag.Set(text), text)
			require.Equal(t, d, time.Duration(flag), text)
			requireFiltersRead(t, now.Add(-d), text)
			requireFiltersRead(t, now.Add(-d), text+" ago")
		}
		start, ok := notation.ParseStart(now, notation.InUTC(terminal.Since(now, now.Add(d))))
		require.True(t, ok, d)
		require.Equal(t, now.Add(d), start)
	}
}

func TestBothAcceptThePrintedTimes(t *testing.T) {
	t.Parallel()
	at := time.Date(2025, 9, 4, 0, 0, 0, 0, time.UTC)
	full := format.Funcs["full"].(func(time.Time) format.Moment)(at)
	for _, text := range []string{terminal.Instant(at), full.Text, full.ISO, format.At(now, at).Text, "2025-09-04 01:00+01"} {
		requireFiltersRead(t, at, text)
		start, ok := notation.ParseStart(now, notation.InUTC(text))
		require.True(t, ok, text)
		require.WithinDuration(t, at, start, 0, text)
	}
}

func TestOnlyTheDashboardAssumesAZone(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"2027-03-01 12:00", " 2027-03-01 12:00:00.0 ", "0s"} {
		f, err := (&selection.Reader{Now: now}).Filter(url.Values{"before": {text}})
		require.NoError(t, err, text)
		require.WithinDuration(t, now, f.CreatedBefore, 0, text)
		cmd := new(cobra.Command)
		new(input.Filter).AddTo(cmd, 0)
		require.Error(t, cmd.Flags().Set("created-before", text), text)
	}
}
