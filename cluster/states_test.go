package cluster_test

// Each state of a node has a row, and each row checks all calls that find or list nodes: Nodes, Named, Node, Status,
// Run, Health and the dashboard. The steps of the rows are in scene_test.go.

import (
	"cmp"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A nodeState has the steps that lead to a state, and the expected results. Zero values are those of a healthy node.
type nodeState struct {
	name  string
	steps steps

	state    cluster.State // "" if Status omits the node
	left     int64
	down     bool
	problem  string // a pattern for the beginning of Status.Problem
	health   string // a pattern for the beginning of the node's line in Health, if it is not the problem
	hidden   bool   // Nodes, Named and the dashboard do not find the node, and Run creates no worker
	rerouted bool   // with Citus, Node returns the coordinator although the node is not hidden
	unread   bool   // the node answers, but the dashboard cannot read its queue
	homeDown bool
}

const (
	noAnswer   = "The node does not answer"
	noDatabase = "rebase: the worker is waiting for the database"
	noQueue    = "The node has no queue yet"
	noMetadata = "The node has no metadata"
	oneLeft    = "The node is drained. Jobs and schedules left: 1."
	homesCopy  = `The node is a copy of node "coordinator"`
	notDrained = `The node at \S+ was removed without being drained`
)

var commonStates = []nodeState{
	{name: "healthy", steps: steps{withJob}, state: cluster.Active},
	{name: "down", steps: steps{nodeDown}, state: cluster.Active, down: true, problem: noAnswer, health: noDatabase},
	{name: "home down", steps: steps{seen, homeDown}, state: cluster.Active, homeDown: true},
	{name: "drained and empty", steps: steps{drained}, state: cluster.Drained, rerouted: true},
	{name: "drained with a job", steps: steps{withJob, drained}, state: cluster.Drained, left: 1, problem: oneLeft, rerouted: true},
	{name: "removed", steps: steps{removed}, state: cluster.Removed, left: -1, problem: notDrained, hidden: true},
}

var plainStates = []nodeState{
	{name: "no schema", steps: steps{notAdmitted, withoutSchema}, state: cluster.Active, health: "rebase: schema: ", unread: true},
	{name: "not named", steps: steps{notAdmitted, onNode(`delete from rebase.node`)}, state: cluster.Active},
	{name: "renamed", steps: steps{onNode(`update rebase.node set name = 'old'`)}, state: cluster.Active},
	{name: "name of another node", steps: steps{onNode(`update rebase.node set name = 'coordinator'`)}, state: cluster.Active},
	{name: "second name of a database", steps: steps{sameDatabase}, state: cluster.Active},
	{name: "copy", steps: steps{copyOfHome}, state: cluster.Copied, problem: homesCopy},
	{name: "drained copy", steps: steps{copyOfHome, withJob, drained, counted(1)}, state: cluster.Copied, problem: homesCopy},
	{name: "copy with an older name", steps: steps{copyOfHome, onNode(`update rebase.node set name = 'old'`)},
		state: cluster.Copied, problem: homesCopy},
	{name: "copy of a node that is down", steps: steps{copyOfHome, homeDown}, state: cluster.Copied, problem: homesCopy, homeDown: true},
	{name: "copy of a removed node", steps: steps{onNode(`update rebase.node set name = 'old', copy_as = 'group-1'`)},
		state: cluster.Copied, problem: `The node is a copy of node "old"`},
	{name: "drained without a schema", steps: steps{drained, withoutSchema},
		state: cluster.Drained, left: -1, down: true, problem: ".*does not exist", health: "rebase: schema: "},
	{name: "drained and down", steps: steps{drained, nodeDown},
		state: cluster.Drained, left: -1, down: true, problem: noAnswer, health: noDatabase},
	{name: "drained in another process", steps: steps{withJob, counted(5)}, state: cluster.Drained, left: 1, problem: oneLeft, health: "ok"},
	{name: "drained in another process and down", steps: steps{counted(5), nodeDown},
		state: cluster.Active, down: true, problem: noAnswer, health: noDatabase},
	{name: "removed with jobs", steps: steps{counted(2), removed},
		state: cluster.Removed, left: 2, problem: `The node at \S+ was removed, .* left: 2`, hidden: true},
	{name: "removed while home was down", steps: steps{removed, seenDuringAnOutage},
		state: cluster.Removed, left: -1, problem: notDrained, hidden: true},
	{name: "removed and empty", steps: steps{counted(0), removed}, hidden: true},
	{name: "added by a newer process", steps: steps{notAdmitted, removed, seen, admitted}, hidden: true},
}

var citusStates = []nodeState{
	{name: "unmigrated", steps: steps{notAdmitted, withoutSchema}, state: cluster.Unmigrated, problem: noQueue, hidden: true},
	{name: "unmigrated and down", steps: steps{notAdmitted, nodeDown},
		state: cluster.Unmigrated, down: true, problem: noAnswer, health: noQueue, hidden: true},
	{name: "unmigrated and drained", steps: steps{notAdmitted, drained}, state: cluster.Unmigrated, problem: noQueue, hidden: true},
	{name: "migrated later", steps: steps{notAdmitted, seen, admitted}, state: cluster.Active},
	{name: "copy", steps: steps{notAdmitted, copyOfHome}, state: cluster.Copied, problem: homesCopy, hidden: true},
	{name: "no metadata", steps: steps{inCatalog(`hasmetadata = false`)}, state: cluster.Active, problem: noMetadata, rerouted: true},
	{name: "disabled", steps: steps{inCatalog(`isactive = false, hasmetadata = false`)},
		state: cluster.Active, problem: noMetadata, rerouted: true},
	{name: "unmigrated and disabled", steps: steps{notAdmitted, inCatalog(`isactive = false`)},
		state: cluster.Unmigrated, problem: noQueue, hidden: true},
	{name: "unmigrated without metadata", steps: steps{notAdmitted, inCatalog(`hasmetadata = false`)},
		state: cluster.Unmigrated, problem: noQueue, hidden: true},
	{name: "never active", steps: steps{notAdmitted, inCatalog(`isactive = false, hasmetadata = false`)}, hidden: true},
	{name: "standby", steps: steps{notAdmitted, inCatalog(`noderole = 'secondary'`)}, hidden: true},
	{name: "draining", steps: steps{withJob, inCatalog(`shouldhaveshards = false`)}, state: cluster.Active},
	{name: "awaiting shards after a drain", steps: steps{counted(0), withoutShards}, state: cluster.Active, rerouted: true},
	{name: "removed later", steps: steps{seen, removed}, state: cluster.Removed, left: -1, problem: notDrained, hidden: true},
}

func TestEachCallTreatsANodeAccordingToItsState(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for kind, states := range map[string][]nodeState{"plain": plainStates, "citus": citusStates} {
		for _, want := range slices.Concat(commonStates, states) {
			t.Run(kind+"/"+want.name, func(t *testing.T) {
				t.Parallel()
				s := newScene(t, kind == "citus")
				for _, step := range want.steps {
					step(s)
				}
				s.open()
				want.checkLookups(s)
				want.checkStatus(s)
				want.checkDashboard(s)
				want.checkRun(s) // last, because Run stores names and counts
			})
		}
	}
}

// In these states, the cluster has no node with a queue.
func TestEachCallReportsACoordinatorThatIsUnmigratedOrWasNeverReached(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	noRoster := onHome(`drop table rebase_cluster.nodes`)
	for name, want := range map[string]struct {
		steps           steps
		err, status     string
		first, nodePage int // the codes of the dashboard
	}{
		"no roster":   {steps{noRoster}, "has not been migrated", "^group-1 unmigrated ", 200, 503},
		"no anchors":  {steps{onHome(`drop table rebase_cluster.anchors`)}, "has not been migrated", "^group-1 unmigrated ", 200, 503},
		"lost roster": {steps{seen, noRoster}, "has not been migrated", "^group-1 unmigrated ", 200, 200},
		"down":        {steps{homeDown}, "failed to connect", "^error of coordinator$", 503, 503},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, true)
			for _, step := range want.steps {
				step(s)
			}
			s.open()
			s.expect("Status", want.status, s.status)
			c, ctx := s.cluster, t.Context()
			for _, err := range []error{second(c.Nodes(ctx)), second(c.Named(ctx, nodeName)), second(c.Node(ctx, 1))} {
				require.Equal(t, "error of coordinator", outcome(nil, err))
				require.ErrorContains(t, err, want.err)
			}
			s.expectPage("/", want.first, "")
			s.expectPage("/nodes/group-1/jobs", want.nodePage, "")
			start(t, c, func(n *cluster.Node, _ *rebase.Worker) { t.Errorf("%s has a worker", n.Name) })
			s.expectHealth("/ready", false, "coordinator: .*("+noQueue+"|"+want.err+")")
		})
	}
}

func TestTheNextCallFindsANodeAfterAnotherProcessHasMigratedTheCluster(t *testing.T) {
	t.Parallel()
	s := newScene(t, true)
	s.home.Exec(`delete from rebase_cluster.nodes`)
	c := s.ofCitus()
	defer c.Close()
	require.ErrorAs(t, second(c.Node(t.Context(), 1)), new(*rebase.SchemaError))
	require.NoError(t, s.ofDatabases().Migrate(t.Context()))
	require.Equal(t, nodeName, outcome(c.Node(t.Context(), 1)))
}

func TestARenamedOriginalIsNotACopyOfItsMarkedCopy(t *testing.T) {
	t.Parallel()
	s := newScene(t, false)
	copyOfHome(s)
	s.home.Exec(`update rebase.node set name = 'old', copy_as = 'coordinator'`)
	s.node.Exec(`update rebase.node set name = 'old'`)
	s.open()
	nodeState{state: cluster.Active}.checkStatus(s)
}

func (want nodeState) checkLookups(s *scene) {
	ctx := s.t.Context()
	list, named := homeName+" "+nodeName, nodeName
	if want.hidden {
		list, named = homeName, "group-1 not found"
	}
	s.expect("Nodes", "^"+list+"$", func() string {
		nodes, err := s.cluster.Nodes(ctx)
		require.NoError(s.t, err)
		var names []string
		for _, n := range nodes {
			names = append(names, n.Name)
		}
		return strings.Join(names, " ")
	})
	require.Equal(s.t, named, outcome(s.cluster.Named(ctx, nodeName)), "Named")
	require.Equal(s.t, homeName, outcome(s.cluster.Named(ctx, homeName)), "Named")

	ofKey := named
	if avoided := want.hidden || want.rerouted; avoided && s.citus {
		ofKey = homeName
	}
	s.connected.Store(false)
	s.expect("Node", "^"+ofKey+"$", func() string { return outcome(s.cluster.Node(ctx, 1)) })
	require.False(s.t, want.hidden && s.connected.Load(), "Node has asked a node that has no queue")
}

// outcome returns the name of the node, or the kind of the error.
func outcome(n *cluster.Node, err error) string {
	failed, ok := errors.AsType[*cluster.NodeError](err)
	switch {
	case err == nil:
		return n.Name
	case !ok:
		return err.Error()
	case errors.Is(err, rebase.ErrNotFound):
		return failed.Node + " not found"
	}
	return "error of " + failed.Node
}

const statusLine = "%s %s left=%d down=%t hidden=%t: %s"

func (want nodeState) checkStatus(s *scene) {
	var lines []string
	if want.state != "" {
		problem := cmp.Or(want.problem, "ok") + ".*"
		lines = append(lines, fmt.Sprintf(statusLine, nodeName, want.state, want.left, want.down, want.hidden, problem))
	}
	if want.homeDown {
		lines = append(lines, "error of coordinator")
	}
	s.expect("Status", "^"+strings.Join(lines, "\n")+"$", s.status)
}

// status returns a line for each node after the home node, and one for the error.
func (s *scene) status() string {
	all, err := s.cluster.Status(s.t.Context())
	var lines []string
	for i, n := range all {
		if i == 0 {
			require.Equal(s.t, homeName, n.Name)
			continue
		}
		problem := oneLine(cmp.Or(n.Problem(), "ok"))
		lines = append(lines, fmt.Sprintf(statusLine, n.Name, n.State, n.Left, n.Err != nil, n.Node == nil, problem))
	}
	if err != nil {
		lines = append(lines, outcome(nil, err))
	}
	return strings.Join(lines, "\n")
}

func (want nodeState) checkDashboard(s *scene) {
	s.expectPage("/", http.StatusOK, want.heading()+`.* \[link\] coordinator active[^–]*( 0| –){5} `+want.row()+"Each node has")
	const path = "/nodes/group-1/jobs"
	switch {
	case want.hidden:
		s.expectPage(path, http.StatusNotFound, "no queue on a node of this name")
	case want.down, want.unread:
		s.expectPage(path, http.StatusServiceUnavailable, "node group-1")
	default:
		s.expectPage(path, http.StatusOK, "node group-1")
	}
}

func (want nodeState) heading() string {
	switch {
	case want.homeDown:
		return "The list of nodes cannot be read"
	case want.problem != "":
		return "Act now on node group-1"
	case want.unread:
		return "Not everything could be checked on node group-1"
	}
	return "(All is well on every node|Watch: node group-1)" // a job without a worker is a reason to watch
}

// row returns the pattern of the node's row on the first page.
func (want nodeState) row() string {
	if want.state == "" {
		return ""
	}
	row := nodeName + " " + string(want.state)
	if !want.hidden {
		row = `\[link\] ` + row
	}
	if want.down {
		row += ", down"
	}
	row += " " + want.problem + `[^[]*`
	switch {
	case want.hidden, want.down:
		return row + `(– ){5}`
	case want.unread:
		return row + `\[verdict\] The queue cannot be read.* (– ){5}`
	}
	return row + `\[verdict\] .* (\d ){5}`
}

func (want nodeState) checkRun(s *scene) {
	var hasWorker atomic.Bool
	start(s.t, s.cluster, func(n *cluster.Node, _ *rebase.Worker) {
		if n.Name == nodeName {
			hasWorker.Store(true)
		}
	})
	body := "coordinator: ok\n"
	if want.homeDown {
		body = "coordinator: " + noDatabase + ".*\n"
	}
	line := cmp.Or(want.health, want.problem, "ok")
	if want.state != "" {
		body += "group-1: " + line + ".*\n"
	}
	s.expectHealth("/nodes", line == "ok" && !want.homeDown, body+"$")
	s.expectHealth("/ready", line == "ok" || !want.homeDown, body+"$")
	s.expectHealth("/live", true, body+"$")
	require.Equal(s.t, !want.hidden, hasWorker.Load(), "Run has created a worker")
}

// expect waits until the result matches the pattern. Workers need time to start, and on a slow machine any node can
// miss the three seconds of Status.
func (s *scene) expect(call, pattern string, result func() string) {
	s.t.Helper()
	wanted := regexp.MustCompile(pattern)
	deadline := time.Now().Add(harness.Patience)
	for got := result(); !wanted.MatchString(got); got = result() {
		require.True(s.t, time.Now().Before(deadline), "%s: %q does not match %q", call, got, pattern)
		<-time.After(20 * time.Millisecond)
	}
}

func (s *scene) expectHealth(path string, ok bool, pattern string) {
	s.t.Helper()
	s.expect("Health "+path, fmt.Sprintf("^%t %s", ok, pattern), func() string {
		ok, body := health(s.cluster, path)
		return fmt.Sprintf("%t %s", ok, body)
	})
}

func (s *scene) expectPage(path string, code int, pattern string) {
	s.t.Helper()
	s.expect("dashboard "+path, fmt.Sprintf("^%d .*%s", code, pattern), func() string { return s.get(path) })
}

var (
	linkTag    = regexp.MustCompile(`<a href="nodes/[^>]*>`)
	verdictTag = regexp.MustCompile(`<p class="is (succeeded|watch)">`)
	anyTag     = regexp.MustCompile(`<[^>]*>`)
)

// get returns the code and the text of a page. It marks the links to nodes, and the verdicts on their queues.
func (s *scene) get(path string) string {
	w := httptest.NewRecorder()
	s.board.ServeHTTP(w, httptest.NewRequestWithContext(s.t.Context(), http.MethodGet, path, nil))
	text := linkTag.ReplaceAllString(w.Body.String(), " [link] ")
	text = verdictTag.ReplaceAllString(text, " [verdict] ")
	text = anyTag.ReplaceAllString(text, " ")
	return fmt.Sprint(w.Code, " ", oneLine(html.UnescapeString(text)))
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
