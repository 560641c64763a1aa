// Package limits_test compares the table in docs/reference/limits.md, and the rows of remote_test.go, with the
// behaviour of the code. The numbers and the errors come from the table, and cases_test.go builds an input of any size
// for each row. No test is parallel, because the count of allocated bytes belongs to the process.
package limits_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

type row struct {
	input   string
	maximum int
	beyond  string
}

var rowPattern = regexp.MustCompile(`^\| (.+) \| ([\d,]+)( KiB| MiB)?.* \| (.+) \|$`)

func table(t *testing.T) (rows []row) {
	page, err := os.ReadFile("../../../../docs/reference/limits.md")
	require.NoError(t, err)
	lines := regexp.MustCompile(`(?m)^\|.*\|`).FindAllString(strings.ReplaceAll(string(page), "`", "")+remoteRows, -1)
	units := map[string]int{"": 1, " KiB": 1 << 10, " MiB": 1 << 20}
	for _, line := range lines[2:] {
		cells := rowPattern.FindStringSubmatch(line)
		require.NotNil(t, cells, line)
		n, err := strconv.Atoi(strings.ReplaceAll(cells[2], ",", ""))
		require.NoError(t, err)
		rows = append(rows, row{cells[1], n * units[cells[3]], cells[4]})
	}
	return rows
}

// A way is a call that has the limit of a row.
type way struct {
	// try builds an input of size n, and passes it to the library inside rig.measure.
	try func(n int) error
	// costly is set if an input at the limit needs too much time or memory. The number in the error proves the limit.
	costly bool
	// overhead is the number of bytes that the library may add to the input.
	overhead int
	// named is the limit as the error names it, if it has another unit than the row.
	named string
	// budget is the number of bytes that the refusal may allocate in addition to fewBytes.
	budget uint64
}

// fewBytes is enough for an error, and less than one copy of ten times 16 KiB.
const fewBytes = 64 << 10

func TestEachRowHasACaseAndEachCaseARow(t *testing.T) {
	var inputs []string
	for _, row := range table(t) {
		inputs = append(inputs, row.input)
	}
	r := new(rig)
	require.ElementsMatch(t, inputs, slices.AppendSeq(slices.Collect(maps.Keys(r.refusals())), maps.Keys(r.cuts())))
}

func TestAnInputAtALimitIsAcceptedAndTheNextIsRefused(t *testing.T) {
	eachWay(t, func(r *rig, row row, w way) {
		if !w.costly {
			require.NoError(r.t, w.try(row.maximum-w.overhead))
		}
		requireRefusal(r.t, row, w, w.try(row.maximum+1))
	})
}

func TestTenTimesALimitIsRefusedWithoutACopy(t *testing.T) {
	pgtest.InCheck(t)
	eachWay(t, func(r *rig, row row, w way) {
		r.counts = true
		requireRefusal(r.t, row, w, w.try(10*row.maximum))
		r.t.Logf("%d bytes allocated", r.allocated)
		require.NotZero(r.t, r.allocated, "the case must call measure")
		require.Less(r.t, r.allocated, fewBytes+w.budget)
	})
}

func TestAnInputThatIsCutKeepsAsMuchAsItsLimit(t *testing.T) {
	r := newRig(t)
	for _, row := range table(t) {
		if kept := r.cuts()[row.input]; kept != nil {
			r.run(t, row.input, func() {
				require.Equal(r.t, "cut", row.beyond)
				for _, n := range []int{row.maximum, row.maximum + 1} {
					require.Equal(r.t, row.maximum, kept(n))
				}
			})
		}
	}
}

func eachWay(t *testing.T, test func(*rig, row, way)) {
	r := newRig(t)
	refusals := r.refusals()
	for _, row := range table(t) {
		for _, w := range refusals[row.input] {
			r.run(t, row.input, func() { test(r, row, w) })
		}
	}
}

// run runs a subtest with a new transaction, which must still be usable at the end.
func (r *rig) run(t *testing.T, name string, test func()) {
	t.Run(name, func(t *testing.T) {
		tx, err := r.pool.Begin(r.ctx)
		require.NoError(t, err)
		defer func() { require.NoError(t, tx.Rollback(context.Background())) }()
		r.t = t
		r.tx = tx
		r.allocated = 0
		test()
		r.newJob()
	})
}

// measure records the bytes that call allocates.
func (r *rig) measure(call func() error) error {
	if !r.counts {
		return call()
	}
	// Two collections empty the pools of encoding/json, whose buffers would hide a copy.
	runtime.GC()
	runtime.GC()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := call()
	runtime.ReadMemStats(&after)
	r.allocated = after.TotalAlloc - before.TotalAlloc
	return err
}

func requireRefusal(t *testing.T, row row, w way, err error) {
	require.Error(t, err)
	require.Less(t, len(err.Error()), 1000)
	require.Contains(t, kindsOf(err), row.beyond, "%v", err)
	named := w.named
	if named == "" {
		named = strconv.Itoa(row.maximum)
		if row.maximum%(1<<20) == 0 {
			named += fmt.Sprintf("|%d MiB", row.maximum>>20)
		}
	}
	require.Regexp(t, `\b(`+named+`)\b`, strings.ReplaceAll(err.Error(), ",", ""))
}

var errPanic = errors.New("panic at startup")

// kindsOf describes err and the errors in it as the last column does.
func kindsOf(err error) (kinds []string) {
	if errors.Is(err, errPanic) {
		return []string{errPanic.Error()}
	}
	for ; err != nil; err = errors.Unwrap(err) {
		v := reflect.Indirect(reflect.ValueOf(err))
		kind := v.Type().Name()
		if field := v.FieldByName("Field"); field.IsValid() {
			kind += ": " + field.String()
		}
		kinds = append(kinds, kind)
	}
	return kinds
}
