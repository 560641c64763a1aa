package costs_test

// The rule, and its check. The rows are in table_test.go.

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) {
	bridge.Slack = 20 // a page that gave up on a slow machine would seem cheap
	pgtest.Main(m)
}

// A cost counts the buffers and rows that the server has read in the queue's tables and indexes, and the bytes that it has sent.
type cost struct{ buffers, rows, bytes int }

// noise is the growth that is always allowed. Indexes get deeper, and the planner may scan a table of a few pages.
var noise = cost{buffers: 40, rows: 40, bytes: 1000}

// A row is an entry point. run is measured from its last call of queue.start, or else from its beginning.
type row struct {
	name   string
	run    func(*queue)
	growth []growth
}

// A growth is a reason why a cost may more than double. Its cap is the most that it may add to the cost on the small queue. A figure for
// which no growth of the row has a cap must not double.
type growth struct {
	reason string
	cap    cost
	linear bool // the cap is for each 1,000 of the queue's size
}

func (r row) grows(g ...growth) row {
	r.growth = g
	return r
}

// worked reports whether the entry point has done something. Otherwise no fault could make the row fail.
func (r row) worked(c cost) bool {
	return c.buffers > 0
}

// allowed returns the highest cost on the large queue. size is that queue's size.
func (r row) allowed(small cost, size int) cost {
	var caps cost
	for _, g := range r.growth {
		n := 1
		if g.linear {
			n = size / 1000
		}
		caps = cost{caps.buffers + n*g.cap.buffers, caps.rows + n*g.cap.rows, caps.bytes + n*g.cap.bytes}
	}
	limit := func(cap, small, noise int) int {
		if cap > 0 {
			return small + cap + noise
		}
		return 2*small + noise
	}
	return cost{limit(caps.buffers, small.buffers, noise.buffers), limit(caps.rows, small.rows, noise.rows), limit(caps.bytes, small.bytes, noise.bytes)}
}

func (c cost) within(limit cost) bool {
	return c.buffers <= limit.buffers && c.rows <= limit.rows && c.bytes <= limit.bytes
}

func TestTheCostOfEachEntryPointFollowsItsWorkOrHasACap(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	size := 10_000 // at ten times this, the dead letters, the paused backlog and the lanes reach StatsCap
	if os.Getenv("REBASE_LONG") != "" {
		size = 20_000
	}
	young, old := newQueue(t, size), newQueue(t, 10*size)

	printf("sizes %d and %d\n| %-58s %15s %15s %17s\n", size, 10*size, "", "buffers", "rows", "bytes")
	for _, r := range table {
		t.Run(r.name, func(t *testing.T) {
			small, large := young.measure(t, r.run), old.measure(t, r.run)
			printf("%-58s %7d %7d %7d %7d %8d %8d%s\n", r.name, small.buffers, large.buffers, small.rows, large.rows, small.bytes, large.bytes, r.remark(small, large))
			require.True(t, r.worked(small) && r.worked(large), "the row has no work: it costs %+v and %+v", small, large)
			limit := r.allowed(small, 10*size)
			require.True(t, large.within(limit), "the cost grows from %+v to %+v, but may be at most %+v", small, large, limit)
		})
	}
}

// printf prints the table with -v. Its lines begin with a bar, so that grep can take them from those of the subtests.
func printf(format string, args ...any) {
	if testing.Verbose() {
		fmt.Printf("| "+format, args...)
	}
}

// remark returns the reasons of a cost that has more than doubled.
func (r row) remark(small, large cost) string {
	if large.within(row{}.allowed(small, 0)) {
		return ""
	}
	var remark strings.Builder
	remark.WriteString("  grows")
	for _, g := range r.growth {
		remark.WriteString("; " + g.reason)
	}
	return remark.String()
}
