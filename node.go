package rebase

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
)

// A queue can be that of a node in a cluster. With Citus, a transaction that writes to the queue's local tables and to
// rows on another node is atomic only with an anchor (package cluster). Each function that writes to the queue in a
// transaction in which the user also writes must therefore call anchor.

func (q *Queue) join(node *bridge.Node) {
	q.node.Store(node)
	if q.events != nil {
		q.events.node.Store(&node.Name)
	}
}

// nodeName returns "" outside a handler, and outside a cluster.
func (j *Job) nodeName() string {
	if j.run == nil {
		return ""
	}
	if node := j.run.w.q.node.Load(); node != nil {
		return node.Name
	}
	return ""
}

// isNodeDown reports whether err shows that a node of the queue's cluster cannot be reached: from this process, or from
// the server of Citus that has returned the error.
func (q *Queue) isNodeDown(err error) bool {
	node := q.node.Load()
	if node == nil {
		return false
	}
	if e, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		return e.Config != nil && node.IsMember != nil && node.IsMember(e.Config)
	}
	code := pg.SQLState(err)
	isCitus := node.Anchor != nil
	// connection exceptions, except protocol_violation
	return isCitus && strings.HasPrefix(code, "08") && code != "08P01"
}

// anchor sends the anchor if the queue is that of a node of Citus.
func (q *Queue) anchor(ctx context.Context, tx pg.Tx) error {
	if node := q.node.Load(); node != nil && node.Anchor != nil {
		if err := node.Anchor(ctx, tx.Raw); err != nil {
			return fmt.Errorf("write to rebase_cluster.anchors: %w", err)
		}
	}
	return nil
}
