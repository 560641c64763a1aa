package bridge

import (
	"context"
	"errors"
	"time"
)

// The operations of package cluster that only the command line offers. Their first parameter after ctx is a
// *cluster.Cluster.

var (
	// Adopt deletes the copied jobs and schedules of a node that is a copy, and migrates the node.
	Adopt func(ctx context.Context, cluster any, a Adoption) (Adopted, error)

	// Preconditions returns the reasons why SQL that works on the coordinator of Citus can fail on the node with the
	// name.
	Preconditions func(ctx context.Context, cluster any, node string) (warnings []string, err error)
)

// ErrNoCopy is in the error of Adopt if the node has a queue of its own.
var ErrNoCopy = errors.New("it is not a copy of another node")

// An Adoption contains the arguments of Adopt.
type Adoption struct {
	Node     string
	CopiedAt time.Time // zero if it is unknown
	DryRun   bool
}

// Adopted is the result of Adopt. The numbers do not include succeeded and cancelled jobs, and schedules that are
// declared in code.
type Adopted struct {
	Original        string
	Jobs, Schedules int // deleted
	Kept            int // jobs and schedules that are newer than the copy
}
