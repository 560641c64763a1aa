package notation_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/display/notation"
)

func TestTimesAsPeopleAndProgramsWriteThem(t *testing.T) {
	t.Parallel()
	noon := time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)
	for text, after := range map[string]time.Duration{
		"2027-03-01": -12 * time.Hour, "2027-03-01T12:00:00Z": 0, "2027-03-01 12:00:00Z": 0, "2027-03-01T9:00:00,5-03:00": time.Second / 2,
		"2027-03-01 12:00:00+00": 0, "2027-03-01T12:00:00+0100": -time.Hour, "2027-03-01T12:00Z": 0, "2027-03-01 12:00:00 UTC": 0,
		"2027-03-01 17:30:00.25+05:30": time.Second / 4, "2027-03-01 13:00:00 +0100 CET": 0, "2027-03-01t12:00:00z\r": 0,
	} {
		got, ok := notation.ParseTime(text)
		require.True(t, ok, text)
		require.Equal(t, after, got.Sub(noon), text)
	}
	for _, text := range []string{"", "2027-03-01 12:00:00", "2027-03-01 12:00 CET", "01/03/2027", "2027-02-30", "2027-03-01T25:00Z", "2027-03-01T12:00+1"} {
		_, ok := notation.ParseTime(text)
		require.False(t, ok, text)
	}
}
