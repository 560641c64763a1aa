package cli_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// as returns the value of --nodes for the desk's database.
func (d *desk) as(name string) string {
	otherschema.SkipCluster(d.t)
	return name + "=" + pgtest.URL(d.t, d.pool)
}

// downAs returns the value of --nodes for a node that refuses connections.
func (d *desk) downAs(name string) string {
	otherschema.SkipCluster(d.t)
	config := d.pool.Config().ConnConfig
	_, address := pgconn.NetworkAddress(config.Host, config.Port)
	proxy, err := faultnet.Listen(address)
	require.NoError(d.t, err)
	d.t.Cleanup(proxy.Close)
	proxy.Refuse(true)
	return name + "=postgres://ann:hunter2@" + proxy.Addr() + "/shop?sslmode=disable"
}

func (d *desk) setNodes(nodes ...string) {
	d.env = map[string]string{"REBASE_NODES": strings.Join(nodes, " ")}
}

// settled runs a command on a cluster. It repeats the command if Cluster.Status, which waits for only three seconds, was too
// impatient for this machine.
func (d *desk) settled(code int, args ...string) (r result) {
	d.t.Helper()
	d.until("the nodes answer in time", func() bool {
		r = d.run(args...)
		return !strings.Contains(r.out+r.err, "did not respond in time")
	})
	require.Equal(d.t, code, r.code, "%v: %s%s", args, r.out, r.err)
	require.NotRegexp(d.t, "hunter2|user=", r.out+r.err)
	return r
}

func (d *desk) isPaused(task string) (paused bool) {
	require.NoError(d.t, d.pool.QueryRow(d.t.Context(), `select exists (select from rebase.paused where task = $1)`, task).Scan(&paused))
	return paused
}

func TestCommandsOnAllNodesContinueAfterANodeThatIsDown(t *testing.T) {
	t.Parallel()
	eu, us := newDesk(t), newDeskOn(t, pgtest.Empty(t))
	eu.setNodes(eu.as("eu"), eu.downAs("asia"), us.as("us"))
	const down = "node asia: the database can't be reached: "
	r := eu.settled(1, "migrate", "--timeout", "90s")
	require.Regexp(t, `^node eu: the schema is at version \d+\nnode us: the schema is at version \d+\n$`, r.out)
	require.Contains(t, r.err, down)

	us.enqueue("mail", nil)
	r = eu.settled(1, "pause", "mail")
	require.Equal(t, "node eu: paused task mail\nnode us: paused task mail\n", r.out)
	require.Contains(t, r.err, down)
	require.True(t, eu.isPaused("mail") && us.isPaused("mail"))
	require.Regexp(t, `(?s)^== node eu ==\n.*== node us ==\n.*rebase --node us resume mail`, eu.settled(1, "stats").out)

	for _, args := range [][]string{{"migrate"}, {"check"}, {"stats"}, {"health"}, {"pause", "mail"}, {"resume", "mail"}} {
		var got []string
		code := 1
		if args[0] == "health" {
			code = 7 // as on the dashboard, a node that is down needs an operator
		}
		for _, line := range decode[map[string]any](t, eu.settled(code, append(args, "--json")...).out) {
			got = append(got, fmt.Sprint(line["node"], " ", line["error"] != nil))
		}
		require.Equal(t, []string{"eu false", "asia true", "us false"}, got, args)
		if args[0] == "pause" {
			require.True(t, us.isPaused("mail"))
		}
	}
	require.False(t, eu.isPaused("mail") || us.isPaused("mail"))

	us.exec(`update rebase.jobs set run_at = now() - interval '1 hour', created_at = now() - interval '1 hour'`)
	r = eu.settled(7, "health")
	require.Contains(t, r.err, down)
	require.Contains(t, r.out, "== node us ==")
	require.Regexp(t, `^NODE +STATE +UP\neu +active +yes\nasia +active +no\nus +active +yes\n\nnode asia: The node does not answer`, eu.settled(1, "nodes").out)

	eu.setNodes(eu.downAs("eu"), us.as("us"))
	r = eu.settled(1, "pause", "mail")
	require.Equal(t, "node us: paused task mail\n", r.out, "the home node is down")
	require.Contains(t, r.err, "the list of nodes can't be read")
}

func TestCommandsReportARemovedNode(t *testing.T) {
	t.Parallel()
	eu, us := newDesk(t), newDesk(t)
	both := []string{"--nodes", eu.as("eu"), "--nodes", us.as("us")}
	for _, command := range []string{"migrate", "check", "health", "nodes"} {
		require.Empty(t, eu.settled(0, append(both, command)...).err, command)
	}
	eu.setNodes(eu.as("eu"))
	for command, code := range map[string]int{"migrate": 0, "stats": 0, "check": 1, "health": 7} {
		require.Regexp(t, `^node us: The node at .* was removed`, eu.settled(code, command).err, command)
	}
	require.Regexp(t, `^\{"node":"eu","address":null,"state":"active","up":true,"jobs_left":null,"problem":null}
\{"node":"us","address":null,"state":"removed","up":null,"jobs_left":null,"problem":"The node at `, eu.settled(1, "nodes", "--json").out)
}

func TestTheDocumentedOperatorWorksOnAllNodes(t *testing.T) {
	t.Parallel()
	eu, us := newDesk(t), newDesk(t)
	eu.settled(0, "migrate", "--nodes", eu.as("eu"), "--nodes", us.as("us"))
	role := func(d *desk) string { return harness.Role(t, d.pool, "operator") }
	home := role(eu)
	eu.setNodes("eu="+eu.urlAs(home), "us="+us.urlAs(role(us)))

	r := eu.settled(6, "pause", "mail")
	require.Contains(t, r.err, "permission denied for schema rebase_cluster")
	require.True(t, eu.isPaused("mail") && us.isPaused("mail"), "the list of nodes is not needed for a change")

	eu.exec(fmt.Sprintf(`grant usage on schema rebase_cluster to %s; grant select on rebase_cluster.nodes to %[1]s`, home))
	eu.enqueue("mail", nil)
	id := us.enqueue("mail", nil)
	repaired := fmt.Sprint(us.enqueue("mail", nil))
	for _, args := range [][]string{
		{"edit", repaired, "7", "--node", "us"}, {"mark-succeeded", repaired, "--node", "us"},
		{"resume", "mail"}, {"cancel", fmt.Sprint(id), "--node", "us"}, {"stats"}, {"health"}, {"nodes"},
	} {
		require.Empty(t, eu.settled(0, args...).err, args)
	}
	require.False(t, eu.isPaused("mail") || us.isPaused("mail"))
	require.Equal(t, 1, us.count(`status = 'cancelled'`))
	require.Equal(t, 1, us.count(`status = 'succeeded' and payload = '7'`))
}

func TestEachCommandWorksOnTheNamedNodeOnly(t *testing.T) {
	t.Parallel()
	eu, us := newDesk(t), newDesk(t)
	eu.setNodes(eu.downAs("eu"), us.as("us"))
	eu.ok("enqueue", "mail", "null", "--node", "us")
	require.Equal(t, "paused task mail\n", eu.ok("pause", "mail", "--node", "us"))
	require.Equal(t, 1, us.count("task = 'mail'"))
	require.Contains(t, eu.ok("list", "--node", "us"), "mail")
	require.Contains(t, eu.fails(1, "list", "--node", "eu"), "can't be reached")
	require.Contains(t, eu.ok("list", "--json", "--node", "us"), `"task":"mail"`)
	require.Empty(t, eu.ok("list", "--json", "--database-url", pgtest.URL(t, eu.pool)), "the flag overrides REBASE_NODES")
	require.False(t, eu.isPaused("mail"))

	_, body := ask(t, http.MethodGet, eu.dashboard()+"nodes/us/jobs", "")
	require.Contains(t, body, "node us")
}

func TestMistakesInNamingAClusterEndWithTwo(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	eu := d.downAs("eu")
	for want, args := range map[string][]string{
		"add --node NAME":       {"cancel", "1", "--nodes", eu},
		"these are: eu":         {"list", "--nodes", eu, "--node", "mars"},
		"needs a value":         {"pause", "t", "--nodes", eu, "--node", ""},
		`"eu": needs a cluster`: {"list", "--node", "eu"},
		"nodes needs a cluster": {"nodes"},
		"lists all nodes":       {"nodes", "--nodes", eu, "--node", "eu"},
		"occurs twice":          {"stats", "--nodes", eu, "--nodes", eu},
		"want NAME=":            {"stats", "--nodes", "password=hunter2 host=db"},
		"begins with a letter":  {"stats", "--nodes", "." + eu},
		"can't be parsed":       {"stats", "--nodes", "eu=postgres://ann:hunter2%@127.0.0.1/shop"},
		"can't be used with":    {"stats", "--nodes", eu, "--citus", "orders"},
	} {
		said := d.fails(2, args...)
		require.Contains(t, said, want)
		require.NotContains(t, said, "hunter2")
	}
	d.env = map[string]string{"REBASE_NODES": eu, "REBASE_CITUS": "orders"}
	require.Contains(t, d.fails(2, "stats"), "both set")
}

func TestCitusIsRefusedOnADatabaseWithoutIt(t *testing.T) {
	otherschema.SkipCluster(t)
	t.Parallel()
	d := newDesk(t)
	d.env = map[string]string{"REBASE_CITUS": "orders"}
	for _, args := range [][]string{{"migrate"}, {"stats"}, {"nodes"}, {"list", "--node", "coordinator"}} {
		require.Contains(t, d.settled(6, args...).err, "does not have the extension citus", args)
	}
}

func TestAdoptDiscardsTheJobsOfACopyAfterAConfirmation(t *testing.T) {
	t.Parallel()
	eu := newDesk(t)
	eu.enqueue("mail", nil)
	eu.settled(0, "migrate", "--nodes", eu.as("eu"))
	us := newDeskOn(t, pgtest.Copy(t, eu.pool))
	eu.setNodes(eu.as("eu"), us.as("us"))
	require.Contains(t, eu.settled(1, "migrate").err, "rebase adopt --node us")
	require.Regexp(t, `us +copied +yes`, eu.settled(1, "nodes").out)
	require.Contains(t, eu.settled(7, "health").err, `node us: The node is a copy of node "eu"`)

	require.Contains(t, eu.fails(2, "adopt"), "--node is missing")
	require.Contains(t, eu.fails(2, "adopt", "--node", "us", "--copied-at", "noon"), "want a time")
	require.Contains(t, eu.fails(3, "adopt", "--node", "mars"), "no such node")
	require.Contains(t, eu.fails(1, "adopt", "--node", "eu", "--yes"), "not a copy")
	eu.settled(5, "adopt", "--node", "us")
	require.JSONEq(t, `{"original": "eu", "jobs": 1, "schedules": 0, "kept": 0, "dry_run": true}`, eu.ok("adopt", "--node", "us", "--dry-run", "--json"))
	require.Equal(t, 1, us.count("true"))
	require.Equal(t, "deleted the copies of 1 job and 0 schedules of node eu (newer and kept: 0)\n", eu.ok("adopt", "--node", "us", "--yes"))
	require.Zero(t, us.count("true"))
	require.Equal(t, 1, eu.count("true"))
	eu.settled(0, "nodes")
}

// A --timeout above the default also prolongs the wait for a node, so it cannot be made endless. Both waits end with the same
// message. Only the time tells the 8 s for a frozen node from the 30 s of the command.
func TestAFrozenNodeDoesNotHoldUpACommandForItsWholeTimeout(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eu, us := newDesk(t), newDesk(t)
	frozen, proxy := harness.NewRig(t).Behind()
	proxy.BlackHole(true)
	eu.setNodes(eu.as("eu"), "asia="+pgtest.URL(t, frozen.Pool)+"&connect_timeout=100", us.as("us"))
	began := time.Now()
	r := eu.run("pause", "mail")
	require.Less(t, time.Since(began), 28*time.Second)
	require.Contains(t, r.err, "node asia: ")
	require.True(t, us.isPaused("mail"))
}
