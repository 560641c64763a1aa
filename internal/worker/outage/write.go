package outage

import "github.com/rebasejobs/rebase/internal/pg"

// Unstored is the cause, for IsNews, of each write that is repeated.
const Unstored Refusal = "a finished step cannot be stored"

// MayPass reports whether one of our own writes through the queue's pool may succeed if it is repeated. It does not
// judge the errors of handlers: no statement of ours is so slow or so wrong that it causes these errors by itself.
func MayPass(err error) bool {
	switch code := pg.SQLState(err); code {
	case "": // the network, or BeforeConnect
		return !isClosedPool(err)
	case "55P03", "57014", "40P01": // lock_timeout, statement_timeout, a deadlock: for example during a rewrite of the table
		return true
	default:
		return IsCut(err) || pg.IsOutage(code) || pg.IsDiskFull(err)
	}
}

// IsUnavailable reports whether one of our own statements has failed for a cause that another run may not have.
func IsUnavailable(err error) bool { return MayPass(err) || isClosedPool(err) }
