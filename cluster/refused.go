package cluster

import (
	"context"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A database has one roster, so its node is always the queue in the schema "rebase".

// refused is the source of a cluster with another schema. It has no members, so no call reaches a database.
type refused struct {
	source
	err error
}

func (r refused) members(context.Context) ([]member, error)  { return nil, r.err }
func (r refused) place(context.Context, any) (string, error) { return "", r.err }

// checkSchema returns a *rebase.SchemaError if the queue cannot be that of a node.
func checkSchema(q *rebase.Queue) error {
	if q.Schema() == "rebase" {
		return nil
	}
	return (*rebase.SchemaError)(schema.NameError(q.Schema(), `a cluster works only in the schema "rebase"`))
}
