package reaper

import "context"

// Tokens returns the claims that Find has found. It is for tests, as is Take.
func (r *Reaper) Tokens() []int64 { return r.found.tokens }

// Take takes back jobs that Find has found.
func (r *Reaper) Take(ctx context.Context) error { return r.takeBack(ctx) }

// Statements are the statements of this package, by their names, for tests of their plans.
var Statements = map[string]string{
	"clampSQL": clampSQL, "expiredSQL": expiredSQL, "reapSQL": reapSQL, "emptyClaimsSQL": emptyClaimsSQL, "claimedSQL": claimedSQL, "mineSQL": mineSQL,
	"unservedSQL": unservedSQL, "uptimeSQL": uptimeSQL, "adoptSQL": adoptSQL,
}
