// Package costs tests that a queue that is a year old costs what a new one costs. It measures each entry point on
// package oldqueue, at one size and at ten times that. The cost may at most double, unless the row states a reason and
// a cap. To print the table:
//
//	go test ./cmd/rebase/internal/costs -v -run Cost | grep '^|'
//
// It is a module because it needs both the command line and package prom.
package costs
