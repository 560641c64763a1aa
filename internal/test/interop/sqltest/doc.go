// Package sqltest proves that services on database/sql and on wrappers of it enqueue and
// complete in their own transactions. It is a module of its own, so that the wrappers are no
// requirement of rebase. For the same reason, it has the tests of outages with lib/pq.
package sqltest
