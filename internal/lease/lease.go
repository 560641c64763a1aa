// Package lease contains the time limits that follow from a worker's VisibilityTimeout.
package lease

import "time"

// A Lease is the VisibilityTimeout: the time after which other workers may take back the jobs of a worker that no
// longer renews its claims.
type Lease time.Duration

// MaxPeriod is the longest time between two heartbeats of a worker.
const MaxPeriod = 30 * time.Second

// Round is the longest time for a round trip to the database. It is well below the time between two renewals.
func (l Lease) Round() time.Duration { return min(time.Duration(l)/3, 10*time.Second) }

// Period is the time between two renewals.
func (l Lease) Period() time.Duration { return min(time.Duration(l)/3, MaxPeriod) }

// Retry is the time after which a renewal that failed is repeated.
func (l Lease) Retry() time.Duration { return min(time.Duration(l)/15, time.Second) }

// Trust is the time for which a worker relies on a claim after it has sent the request. It is a tenth shorter than the
// lease, so that the worker ends the handler's context before the lease can have ended.
func (l Lease) Trust() time.Duration { return time.Duration(l) * 9 / 10 }

// Isolation is the time for which a job whose worker died must run before other such jobs may start.
func (l Lease) Isolation() time.Duration { return min(time.Duration(l)/4, 10*time.Second) }

// Iteration is the longest time for one iteration of the loop that renews leases. After it, the loop counts as stuck.
func (l Lease) Iteration() time.Duration { return 2*l.Round() + 2*MaxPeriod }
