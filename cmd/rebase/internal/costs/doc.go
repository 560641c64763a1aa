// Package costs tests how the cost of each entry point grows with the queue. It measures each one on package oldqueue,
// at one size and at ten times that. The cost may at most double, unless the row states a reason and a cap, as many
// rows do. Each row must have a cost above zero. To print the table:
//
//	REBASE_CHECK=1 go test ./cmd/rebase/internal/costs -v -run Cost | grep '^|'
//
// It is a module because it needs both the command line and package prom.
package costs
