package terminal

import (
	"bytes"
	"fmt"

	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// The nodes of a cluster, and the output of a command that has run on several of them.

// Command returns a command that the output suggests, for the same node and schema.
func (p *Printer) Command(args string) string {
	if p.Node != "" {
		args = "--node " + format.ShellWord(p.Node) + " " + args
	}
	return p.Schema.Command(args)
}

// A NodeRecord is a line of nodes --json.
type NodeRecord struct {
	Node    string        `json:"node"`
	Address *string       `json:"address"`
	State   cluster.State `json:"state"`
	Up      *bool         `json:"up"` // nil if the node was not asked
	Left    *int64        `json:"jobs_left"`
	Problem *string       `json:"problem"`
}

// PrintNodes prints the nodes and their problems.
func (p *Printer) PrintNodes(nodes []NodeRecord) error {
	t := p.table("NODE", "ADDRESS?", "STATE", ">JOBS LEFT?", "UP")
	for _, n := range nodes {
		if p.JSON {
			if err := p.PrintJSON(n); err != nil {
				return err
			}
			continue
		}
		address := ""
		up := cell{}
		left := ""
		if n.Address != nil {
			address = Clean(*n.Address)
		}
		if n.Up != nil {
			up = map[bool]cell{true: {"yes", plain}, false: {"no", red}}[*n.Up]
		}
		if n.Left != nil {
			left = format.Number(*n.Left)
		}
		t.add(Clean(n.Node), address, Clean(string(n.State)), left, up)
	}
	t.Flush()
	for _, n := range nodes {
		if n.Problem != nil && !p.JSON {
			fmt.Fprintf(p.Out, "\n%s\n", p.wrap(Clean("node "+n.Node+": "+*n.Problem), ""))
		}
	}
	return nil
}

// PrintOfNode prints the output of a command on a node, with the name of the node: in each object of JSON, above a long
// text, and otherwise before each line.
func (p *Printer) PrintOfNode(name string, out []byte, long bool) {
	switch {
	case p.JSON:
		for line := range bytes.Lines(out) {
			fmt.Fprintf(p.Out, `{"node":%q,%s`, name, line[1:]) // names are ASCII, and no object is empty
		}
	case long && len(out) > 0:
		fmt.Fprintf(p.Out, "%s\n%s\n", p.paint(bold, "== node "+name+" =="), out)
	default:
		for line := range bytes.Lines(out) {
			fmt.Fprintf(p.Out, "node %s: %s", name, line)
		}
	}
}
