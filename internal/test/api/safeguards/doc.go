// Package safeguards tests the conditions and locks on which the guarantees rest. Its tables let a statement meet a job that has
// changed since the caller read it, or that changes while the statement waits. A new statement that changes a job is one more row.
package safeguards
