package dispatch

import "time"

// The row of a claim stays in rebase.claims for a while after its last job has settled, so that one statement deletes
// many rows. No job has the token of such a row, so it holds no job and takes no slot. Its lease is not renewed, but
// the row is deleted within one renewal period, and so before that lease ends.

// manyEnded is the number of jobs whose claims are worth a statement. It counts jobs and not claims, because readers of
// rebase.claims look up each id.
const manyEnded = 32

// endedClaims are the claims whose rows can be deleted.
type endedClaims struct {
	claims []*Claim
	jobs   int       // that these claims had
	from   time.Time // from then on, the rows are deleted with the next results
	by     time.Time // at this time, they get a round of their own
}

// add takes a claim whose jobs are all settled. period is the time between two renewals.
func (e *endedClaims) add(c *Claim, period time.Duration, now time.Time) {
	if len(e.claims) == 0 {
		e.from = now.Add(period / 2)
		e.by = now.Add(period)
	}
	// without the jobs, which would stay in memory
	e.claims = append(e.claims, &Claim{Token: c.Token, Server: c.Server})
	e.jobs += len(c.Attempts)
	if e.jobs >= manyEnded || c.hindersOthers() {
		e.from = time.Time{}
	}
}

// hindersOthers reports whether the row of the claim can delay other jobs. The replacement of a cancelled job waits
// until no claim lists that job, and each counted claim reads the rows of its task.
func (c *Claim) hindersOthers() bool {
	for i := range c.Attempts {
		a := &c.Attempts[i]
		mayHaveKey := a.Keyed || a.Surplus
		if mayHaveKey || a.task.counts(a) {
			return true
		}
	}
	return false
}

// due reports whether a round deletes the rows.
func (e *endedClaims) due(withResults bool, now time.Time) bool {
	if withResults && !now.Before(e.from) {
		return true
	}
	return !now.Before(e.by)
}

func (e *endedClaims) take() []*Claim {
	claims := e.claims
	e.claims = nil
	e.jobs = 0
	return claims
}

// putBack returns the claims of a round whose outcome is unknown. The next results delete them.
func (e *endedClaims) putBack(claims []*Claim) {
	e.claims = append(e.claims, claims...)
	e.from = time.Time{}
}
