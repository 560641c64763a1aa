package input_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
)

const day = 24 * time.Hour

func TestDurationsAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]time.Duration{
		"0": 0, "+5m": 5 * time.Minute, ".5h": 30 * time.Minute, "1w2d12h": 9*day + 12*time.Hour, "1d0": day, "5µs": 5 * time.Microsecond,
		"5min": 5 * time.Minute, "2days": 2 * day, "1.5d": 36 * time.Hour, "1h 30m": 90 * time.Minute, " 2 Hours, 5 sec\r": 2*time.Hour + 5*time.Second,
	} {
		var got input.Age
		require.NoError(t, got.Set(text), text)
		require.Equal(t, want, time.Duration(got), text)
	}
	for _, text := range []string{"", " ", "5", "1h 30", "-5m", "1h-5m", "1M", "1 month", "1 year", "1,500s", "1,5d", "1 000s", "d", "20000w", "15000w 15000w"} {
		require.Error(t, new(input.Age).Set(text), text)
	}
}

func TestRatesAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	for text, per := range map[string]time.Duration{
		"10/m": time.Minute, "10/sec": time.Second, "10/minute": time.Minute, "10/hour": time.Hour, "10/day": day, "10/5min": 5 * time.Minute,
		"10 / Min": time.Minute, "10 per second": time.Second,
	} {
		var got input.Rate
		require.NoError(t, got.Set(text), text)
		require.Equal(t, input.Rate{Jobs: 10, Per: per}, got, text)
	}
	for _, text := range []string{"10", "10/", "/s", "0/s", "10/0s", "10/5", "1,000/h", "1.5/s", "10/month", "10/M"} {
		require.Error(t, new(input.Rate).Set(text), text)
	}
}
