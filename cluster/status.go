package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"
)

// The status of a node is the same for the log, Health, the metrics, the dashboard and the command line. Problem is the
// only place that decides whether an operator must act.

// A State is the stage of a node's life.
type State string

const (
	// Active is a node in use.
	Active State = "active"
	// Unmigrated is a node of Citus that Migrate has not prepared. Its transactions go to the coordinator.
	Unmigrated State = "unmigrated"
	// Drained is a node without tenants. Its workers continue with the jobs that it has.
	Drained State = "drained"
	// Removed is a node that has left the cluster, and that was not seen without jobs. No worker serves it.
	Removed State = "removed"
	// Copied is a node whose database is a copy of another node's, for example a promoted standby. No worker serves it
	// until `rebase adopt` has discarded the copied jobs. With Citus, its transactions go to the coordinator.
	Copied State = "copied"
)

// A Status describes a node.
type Status struct {
	Name    string
	Address string // host:port/database
	State   State
	Node    *Node // nil if the node is Unmigrated or Removed, or is a Copied node of Citus
	Err     error // why the node does not answer; nil if it answers or was not asked
	// Left is the number of unfinished jobs, dead letters and schedules of Queue.SetSchedule on a node that is Drained
	// or Removed. It is -1 if that number is unknown, and 0 in the other states.
	Left int64

	original string // of a Copied node
	unsynced bool   // see member
}

// Problem returns "" if the node needs no operator. Otherwise it returns the fault and the next step.
func (s Status) Problem() string {
	forget := fmt.Sprintf("To give them up, delete the row %q from rebase_cluster.nodes on the first node.", s.Name)
	switch {
	case s.Err != nil:
		return fmt.Sprintf("The node does not answer, and its jobs wait for it: %v", s.Err)
	case s.State == Copied:
		return (&copyError{node: s.Name, original: s.original}).Error()
	case s.State == Unmigrated:
		return "The node has no queue yet. Call Cluster.Migrate, or run `rebase migrate` for the cluster."
	case s.unsynced:
		return "The node has no metadata of Citus, so its jobs cannot use distributed tables, and new transactions go to the coordinator. " +
			"Call start_metadata_sync_to_node."
	case s.State == Removed && s.Left == unknown:
		return fmt.Sprintf("The node at %s was removed without being drained, and may still have jobs. To run them, add it again and migrate. %s "+
			"If the node is new, keep the row, and update the list of this process.", s.Address, forget)
	case s.State == Removed:
		return fmt.Sprintf("The node at %s was removed, and no worker serves it. Jobs and schedules left: %d. To run them, add it again and migrate. %s", s.Address, s.Left, forget)
	case s.State == Drained && s.Left > 0:
		return fmt.Sprintf("The node is drained. Jobs and schedules left: %d. Keep it until the jobs have ended, and you have "+
			"retried or deleted its dead letters and moved its schedules. `rebase stats --node %s` shows the jobs.", s.Left, s.Name)
	}
	return ""
}

// Status asks all nodes at the same time, each for at most three seconds. The removed nodes come last. If the home node
// cannot be read, Status returns its *NodeError together with the nodes that it knows.
func (c *Cluster) Status(ctx context.Context) ([]Status, error) {
	all, roster, err := c.survey(ctx, true)
	if _, listed := c.source.(*plain); listed {
		// only the application knows Node.Drained; tools see the counts that it stores
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		each(all, func(i int, s Status) {
			counted := func(e entry) bool { return e.Name == s.Name && e.Left != unknown }
			if s.State == Active && s.Err == nil && slices.ContainsFunc(roster, counted) {
				all[i] = member{Node: s.Node, address: s.Address, state: Drained}.status(ctx)
			}
		})
	}
	return all, err
}

// survey returns the status of all nodes, and the roster. It always counts the jobs of drained nodes, and asks the
// other nodes only if ping is true.
func (c *Cluster) survey(ctx context.Context, ping bool) (all []Status, roster []entry, err error) {
	members, err := c.source.members(ctx)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	all = make([]Status, len(members))
	var unread error
	each(members, func(i int, m member) {
		if i == 0 {
			roster, unread = readRoster(ctx, c.home.Pool)
		}
		all[i] = m.status(ctx)
		if ping && all[i].Err == nil {
			all[i].Err = all[i].examine(ctx, m, members)
		}
	})
	known := roster
	if p, listed := c.source.(*plain); listed && unread == nil {
		known = p.firstRoster(roster)
	}
	for _, e := range roster {
		if e.Left != 0 && entered(known, e.Name) && !slices.Contains(namesOf(members), e.Name) {
			all = append(all, Status{Name: e.Name, Address: e.Address, State: Removed, Left: e.Left})
		}
	}
	if err = cmp.Or(err, unread); err != nil {
		err = &NodeError{Node: c.home.Name, Err: fmt.Errorf("read the list of nodes: %w", err)}
	}
	return all, roster, err
}

func (m member) status(ctx context.Context) Status {
	s := Status{Name: m.Name, Address: m.address, State: m.state, unsynced: m.unsynced}
	if m.state != Unmigrated {
		s.Node = m.Node
	}
	if m.state == Drained {
		s.Left, s.Err = countLeft(ctx, m.Pool)
	}
	return s
}

// examine asks the node, and changes the status if the node is a copy.
func (s *Status) examine(ctx context.Context, m member, members []member) error {
	own, err := readIdentity(ctx, m.Pool)
	if original := own.compare(ctx, m, members).original; original != "" {
		s.setCopied(original)
	}
	return err
}

func (s *Status) setCopied(original string) {
	s.State = Copied
	s.Left = 0
	s.original = original
}

// leftSQL uses the indexes jobs_unfinished, jobs_reaped and jobs_dead.
const leftSQL = `
select (select pg_catalog.count(*) from rebase.jobs where finished_at is null and crashes = 0)
  + (select pg_catalog.count(*) from rebase.jobs where finished_at is null and crashes <> 0)
  + (select pg_catalog.count(*) from rebase.jobs where dead)
  + (select pg_catalog.count(*) from rebase.schedules where not declared)`

// countLeft returns the number of rows that would be lost with the node.
func countLeft(ctx context.Context, pool *pgxpool.Pool) (left int64, err error) {
	if err := pool.QueryRow(ctx, leftSQL).Scan(&left); err != nil {
		return unknown, err
	}
	return left, nil
}
