// Package simulation tests the claimer's decisions without a database or a clock.
//
// Several workers, each with the real planner and the real dispatcher, run against a table in memory. All events happen
// on one goroutine in virtual time, so a seed always gives the same story. A story has late commits, lost
// notifications, locked rows, limits, retries, isolated jobs, slow first claims, handlers whose duration changes, and
// workers that hang. After each event, the simulation checks one rule: a job that may start does not wait long while a
// worker has a slot for it, neither in the table nor in another worker's buffer. Each claim and each start is checked
// against all limits. In the stories with batches, each call is also checked for its size, its lanes and its retries.
//
// The table imitates the statements of package claimsql, including those for bookmarks. It has no floors, no
// replacements, no rejected jobs and no expired leases.
//
//	go test ./internal/worker/claimer/simulation -seeds 100000    # more stories
//	go test ./internal/worker/claimer/simulation -seed 17 -v      # one story, with each event
package simulation
