package cluster

import (
	"fmt"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Each error that concerns one node names it.

// A NodeError is an error of one node. Migrate and Run join the errors of several nodes with errors.Join.
type NodeError struct {
	Node string // the name
	Err  error
}

func (e *NodeError) Error() string { return fmt.Sprintf("rebase: node %q: %v", e.Node, e.Err) }

// Unwrap returns e.Err.
func (e *NodeError) Unwrap() error { return e.Err }

// A KeyError reports a key that is not a value of the distribution column.
type KeyError struct {
	Key    any
	Reason string
}

func (e *KeyError) Error() string {
	return fmt.Sprintf("key %.100q of type %T: %s", fmt.Sprint(e.Key), e.Key, e.Reason)
}

// errNoSuchNode matches rebase.ErrNotFound, whose text is not about nodes.
type errNoSuchNode struct{}

func (errNoSuchNode) Error() string        { return "the cluster has no such node" }
func (errNoSuchNode) Is(target error) bool { return target == rebase.ErrNotFound }

func errUnmigrated() error {
	return schemaError("the cluster has not been migrated; call Cluster.Migrate, or run `rebase migrate` for the cluster")
}

func schemaError(reason string) error {
	return &rebase.SchemaError{Supports: schema.NewestVersion(), Reason: reason}
}
