package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/bridge"
)

// Commands on a cluster. With --node, a command runs on that node as on any database. Some commands can also run on all
// nodes. They do so at the same time, so that a node that hangs does not delay the change on the others, and print in
// the order of the nodes.

// A clusterFunc is the function of a command for a whole cluster.
type clusterFunc func(ctx context.Context, c *database.Cluster, args []string) error

// openCluster returns the cluster, or nil if the command is for one database. It does no I/O.
func (a *app) openCluster() (*database.Cluster, error) {
	table, nodes, err := a.target.Cluster(a.Env)
	switch {
	case err != nil:
		return nil, err
	case table != "":
		d, err := a.open()
		if err != nil {
			return nil, err
		}
		return database.Citus(d, table, a.Err), nil
	case len(nodes) == 0 && a.Node != "":
		return nil, input.Invalid("--node", a.Node, needsCluster)
	case len(nodes) == 0:
		return nil, nil
	}
	names, databases := make([]string, len(nodes)), make([]*database.DB, len(nodes))
	for i, n := range nodes {
		names[i] = n.Name
		databases[i], err = a.connect(n.Config)
		if err != nil {
			return nil, err
		}
	}
	return database.Plain(names, databases), nil
}

const needsCluster = "needs a cluster: set --citus, --nodes, REBASE_CITUS or REBASE_NODES"

// node returns the connection to the node that --node names.
func (a *app) node(ctx context.Context, c *database.Cluster) (*database.DB, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return nil, reported(a.unlisted(err))
	}
	var names []string
	for _, n := range nodes {
		if n.Name == a.Node {
			return c.DB(n), nil
		}
		names = append(names, n.Name)
	}
	return nil, input.Invalid("--node", a.Node, "is not a node with a queue; these are: "+strings.Join(names, ", ")+". See 'rebase nodes'")
}

// status returns the state of each node.
func (a *app) status(ctx context.Context, c *database.Cluster) ([]cluster.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	return c.Status(ctx)
}

// statusMessage returns the text of an error of Status, whose time limit is not --timeout.
func (a *app) statusMessage(err error) string {
	if database.TooLong(err) {
		return "the server did not respond in time"
	}
	return a.message(err)
}

// unlisted prints that the list of nodes could not be read, and returns the exit code.
func (a *app) unlisted(err error) int {
	if err == nil {
		return exit.OK
	}
	_ = a.Out.Flush() // Run reports the error
	fmt.Fprintln(a.Err, "rebase: the list of nodes can't be read from the home node, so nodes can be missing: "+terminal.Clean(a.statusMessage(err)))
	return exit.Code(err)
}

// reported returns the error of a command that has printed its failures.
func reported(code int) error {
	if code == exit.OK {
		return nil
	}
	return &exit.ReportedError{Code: code}
}

// problem returns the problem of a node, without the parts of an error that contain its address.
func (a *app) problem(s cluster.Status) string {
	if s.Err != nil {
		s.Err = errors.New(a.statusMessage(s.Err))
	}
	return s.Problem()
}

// A fanOut describes how a command runs on all nodes.
type fanOut struct {
	run     func(a *app, ctx context.Context, d *database.DB, args []string) error
	long    bool             // the output of a node has many lines
	problem int              // the exit code for a problem of a node that does not make the command itself fail
	failed  map[string]error // the nodes on which an earlier step has failed
}

// everywhere returns the function of a command that also runs on all nodes.
func (a *app) everywhere(f fanOut) func(*cobra.Command, []string) error {
	one := func(ctx context.Context, d *database.DB, args []string) error { return f.run(a, ctx, d, args) }
	return a.withCluster(one, func(ctx context.Context, c *database.Cluster, args []string) error {
		status, err := a.status(ctx, c)
		return a.onAll(ctx, c, status, err, f, args)
	})
}

// An outcome is the output and the exit code of a command on one node.
type outcome struct {
	out, err bytes.Buffer
	code     int
}

// onAll runs a command on each node. listErr is the error that came with the status.
func (a *app) onAll(ctx context.Context, c *database.Cluster, status []cluster.Status, listErr error, f fanOut, args []string) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	outcomes := make([]chan *outcome, len(status))
	for i, s := range status {
		outcomes[i] = make(chan *outcome, 1)
		wg.Go(func() { outcomes[i] <- a.onNode(ctx, c, s, f, args) })
	}
	code := exit.OK
	for i, s := range status {
		o := <-outcomes[i]
		a.PrintOfNode(s.Name, o.out.Bytes(), f.long)
		_ = a.Out.Flush() // Run reports the error
		for line := range bytes.Lines(o.err.Bytes()) {
			fmt.Fprintf(a.Err, "node %s: %s", s.Name, line)
		}
		if code == exit.OK || o.code == exit.Unhealthy {
			code = o.code
		}
	}
	return reported(cmp.Or(code, a.unlisted(listErr)))
}

// preconditions returns the warnings of check about the node of a cluster.
func (a *app) preconditions(ctx context.Context) ([]string, error) {
	if a.cluster == nil {
		return nil, nil
	}
	return bridge.Preconditions(ctx, a.cluster.Cluster, a.Node)
}

// grace is the time that a node gets after it has failed to answer Status, unless --timeout is longer than its default.
const grace = 5 * time.Second

// awaken gives a slow node a second chance, which is short enough that a frozen node does not hold up the command.
func (a *app) awaken(ctx context.Context, n *cluster.Node) error {
	limit := a.timeout
	if limit <= defaultTimeout {
		limit = min(limit, grace)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return n.Pool.Ping(ctx)
}

// onNode runs a command on a node.
func (a *app) onNode(ctx context.Context, c *database.Cluster, s cluster.Status, f fanOut, args []string) *outcome {
	o := new(outcome)
	own := *a
	streams := a.Streams
	streams.Out = &o.out
	streams.Err = &o.err
	own.Printer = terminal.NewPrinter(streams)
	own.JSON = a.JSON
	own.Node = s.Name
	defer own.Out.Flush()
	report := func(code int, text string) {
		o.code = cmp.Or(o.code, code)
		fmt.Fprintln(own.Err, terminal.Clean(text))
		if a.JSON && own.Out.Buffered()+o.out.Len() == 0 {
			_ = own.PrintJSON(map[string]string{"error": text}) // a buffer returns no error
		}
	}
	fail := func(err error) *outcome {
		code := exit.Code(err)
		text := a.message(err)
		if s.Err != nil { // the node is down, which is a problem
			code = cmp.Or(f.problem, code)
			text = a.statusMessage(err)
		}
		report(code, text)
		return o
	}
	if err := f.failed[s.Name]; err != nil {
		return fail(err)
	}
	if s.Node != nil && s.Err != nil {
		if err := a.awaken(ctx, s.Node); err != nil {
			return fail(err)
		}
	}
	if s.Node != nil {
		err := f.run(&own, ctx, c.DB(s.Node), args)
		if r, ok := errors.AsType[*exit.ReportedError](err); ok {
			o.code = r.Code
		} else if err != nil {
			return fail(err)
		}
		s.Err = nil // it has answered
	}
	switch problem := a.problem(s); {
	case problem == "":
	case s.Err != nil:
		report(exit.Failed, problem)
	case s.State == cluster.Unmigrated:
		report(exit.Schema, problem)
	default:
		report(f.problem, problem)
	}
	return o
}

func (a *app) nodesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "nodes", Short: "List the nodes of a cluster", Args: input.Takes(0, 0),
		Long: `Lists the nodes of a cluster with their state, and the jobs that are left on drained or removed nodes.
If a node has a problem, the command prints the next step, and the exit code is 1.`,
		RunE: a.withCluster(nil, a.nodes),
	}
}

func (a *app) nodes(ctx context.Context, c *database.Cluster, _ []string) error {
	if a.Node != "" {
		return input.Invalid("--node", a.Node, "this command lists all nodes")
	}
	status, err := a.status(ctx, c)
	code := exit.OK
	var list []terminal.NodeRecord
	for i, s := range status {
		r := terminal.NodeRecord{Node: s.Name, State: s.State, Problem: terminal.OrNull(a.problem(s))}
		if s.State != cluster.Removed {
			r.Up = new(s.Err == nil)
		}
		if c.Citus && i > 0 { // these addresses are from the catalog, and not from the user
			r.Address = terminal.OrNull(s.Address)
		}
		leaving := s.State == cluster.Drained || s.State == cluster.Removed
		if leaving && s.Left >= 0 {
			r.Left = &s.Left
		}
		if r.Problem != nil {
			code = exit.Failed
		}
		list = append(list, r)
	}
	return cmp.Or(a.PrintNodes(list), reported(cmp.Or(a.unlisted(err), code)))
}
