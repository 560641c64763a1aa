package cron_test

import (
	"errors"
	"math/rand/v2"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/cron"
)

// Fuzz tests with any text and any instant. Every accepted expression must match the grammar below, which is independent of
// the parser. The results of Next must always satisfy the invariants.

// grammar accepts any values, because Parse checks them, but only the correct form.
var grammar = regexp.MustCompile(`^[ \t]*(@(hourly|daily|midnight|weekly|monthly|yearly|annually)|` +
	`((\?|(\*|[0-9A-Za-z]+(-[0-9A-Za-z]+)?)(/[0-9]+)?(,(\*|[0-9A-Za-z]+(-[0-9A-Za-z]+)?)(/[0-9]+)?)*)([ \t]+|$)){5})[ \t]*$`)

var seeds = []string{"* * * * *", "30 2 * * *", "5 2,3 * * *", "*/10 * * * *", "0 0 29 2 *", "0 0 31 4,6 *", "0 0 */2 * 5",
	"0 0 * * 5-7", "0 0 * jan-DEC sun", "10-40/15 1 1 1 */7", "@hourly", "@reboot", "", ", , , , ,", "0,", "*-5", "1-2-3", "*/0", "*/90",
	"60", "+5", "5-1", "99999999999999999999 * * * *", "0 * * * * *", "\x00", "٣ * * * *", "CRON_TZ=UTC", "TZ=", "5,* 1/3 *,5 2 7",
	"* 2 8-14 3 */7", "0 0 1 1 ?", "0 0 ? * 1"}

// Parse never panics. It returns a ParseError, or an expression that has a next slot.
func FuzzParse(f *testing.F) {
	for _, s := range seeds {
		f.Add(s)
	}
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, expr string) {
		e, err := cron.Parse(expr)
		if err != nil {
			require.Nil(t, e)
			pe, ok := errors.AsType[*cron.ParseError](err)
			require.True(t, ok)
			require.Equal(t, expr, pe.Expr)
			require.NotEmpty(t, pe.Reason)
			return
		}
		require.LessOrEqual(t, len(expr), 256)
		require.Regexp(t, grammar, expr)
		require.False(t, e.Next(start, time.UTC).IsZero())
		newOracle(t, expr)
	})
}

// Next returns a whole minute of UTC after the instant, there is no slot between them, and Prev is the inverse of Next.
// This is true for every instant that a time.Time can represent.
func FuzzNext(f *testing.F) {
	zones := fuzzZones(f)
	for i, s := range seeds {
		f.Add(s, uint64(i), 2*int64(1_772_000_000+i*86_000), int64(i%2), byte(i))
	}
	f.Add("0 12 * * *", uint64(0), int64(1<<63-1), int64(0), byte(0))
	f.Add("0 12 * * *", uint64(0), int64(-1<<63), int64(1), byte(1))
	f.Fuzz(func(t *testing.T, expr string, seed uint64, seconds, nanos int64, zone byte) {
		expr = acceptable(expr, seed)
		e := mustParse(t, expr)
		// Half of the range, because the largest numbers overflow a time.Time, and After is then wrong.
		loc, at := zones[int(zone)%len(zones)], time.Unix(seconds/2, nanos)
		if next := e.Next(at, loc); !next.IsZero() {
			require.Equal(t, next.Format(minuteLayout), minute(next))
			require.True(t, next.After(at))
			require.Equal(t, next, e.Prev(next, loc))
			require.Equal(t, next, e.Next(next.Add(-1), loc))
			if prev := e.Prev(next.Add(-1), loc); !prev.IsZero() {
				require.False(t, prev.After(at), "%q in %s: %v lies between %v and Next, %v", expr, loc, prev, at.UTC(), next)
				require.Equal(t, next, e.Next(prev, loc))
			}
			n, last := e.Count(at, next, loc, 2)
			require.Equal(t, 1, n)
			require.Equal(t, next, last)
		}
		if prev := e.Prev(at, loc); !prev.IsZero() {
			require.Equal(t, prev.Format(minuteLayout), minute(prev))
			require.False(t, prev.After(at))
		}
	})
}

// For two days after any instant from 1900 to 2100, the slots are those of the oracle.
func FuzzAgreesWithTheOracle(f *testing.F) {
	zones := fuzzZones(f)
	for i, s := range seeds {
		f.Add(s, uint64(i), int64(1_772_953_200+i*86_000), byte(i))
		f.Add(s, uint64(i+99), int64(1_793_500_000-i*3_600), byte(1))
	}
	f.Fuzz(func(t *testing.T, expr string, seed uint64, seconds int64, zone byte) {
		const century = 100 * 365 * 86_400
		from := time.Unix(seconds%century, 0)
		if seconds < 0 {
			from = time.Unix(seconds%(70*365*86_400), 0)
		}
		agree(t, walk(zones[int(zone)%len(zones)], from, from.Add(48*time.Hour)), acceptable(expr, seed))
	})
}

// acceptable returns expr if Parse accepts it. Otherwise it returns an expression that it derives from seed, because few
// texts of a fuzzer are expressions. FuzzParse tests the others.
func acceptable(expr string, seed uint64) string {
	if _, err := cron.Parse(expr); err == nil {
		return expr
	}
	return randomExpr(rand.New(rand.NewPCG(seed, 0)))
}

// fuzzZones contains UTC, the sample, and zones whose old offsets contain seconds.
func fuzzZones(f *testing.F) (zones []*time.Location) {
	f.Helper()
	for _, name := range append([]string{"", "Africa/Monrovia", "Europe/Amsterdam", "Pacific/Kwajalein", "America/Juneau"}, sample...) {
		zones = append(zones, mustZone(f, name))
	}
	return zones
}
