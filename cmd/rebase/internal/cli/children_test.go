package cli_test

// The waits for a child and for the first of several events.

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestShowListAndWaitingNameTheAwaitedChildOrEvents(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	p := harness.NewRigOn(t, d.pool).Parents()
	calls, selects := harness.Itoa(p.Calls), harness.Itoa(p.Selects)

	require.Regexp(t, fmt.Sprintf(`(?s)waits for its child %d \(ship, pending\).*child +result of parcel +open .*awaits child %[1]d`, p.Called), d.ok("show", calls))
	require.Contains(t, d.ok("show", selects, "--json"), fmt.Sprintf(`"signals":["withdrawn"],"children":[%d]`, p.Selected))
	require.Contains(t, d.ok("list", "--signal", "withdrawn"), fmt.Sprintf("after signal withdrawn or child %d, or in 6d23h", p.Selected))

	require.Contains(t, d.run("signal", selects, "outcome", "null").err, "does not wait for this signal")
	waiting := d.ok("waiting")
	require.Regexp(t, `(?s)children +1\nsignal +1\n.*withdrawn +order +1\n.*ship +check +1\nship +order +1`, waiting)
	require.NotContains(t, waiting, "outcome")
	require.Empty(t, d.run("signal", selects, "withdrawn", "null").err)
}

func TestShowNamesTheGrandchildThatFails(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	purchase, fulfil, charge := harness.NewRigOn(t, d.pool).Nested(func(context.Context, *rebase.Job) error { return harness.ErrBoom })

	text := d.ok("show", harness.Itoa(purchase))
	require.Regexp(t, fmt.Sprintf(`it depends on job %d \(charge\), which is due in .*, after: boom\n`, charge), text)
	require.Regexp(t, fmt.Sprintf(`step +fulfil +done .* started job %d\n`, fulfil), text)

	record := d.ok("show", harness.Itoa(purchase), "--json")
	require.Regexp(t, fmt.Sprintf(`"descendant":\{"id":%d,"task":"charge",.*"last_error":"boom",.*"reason":"retry"`, charge), record)
	require.Contains(t, record, fmt.Sprintf(`"started":%d`, fulfil))
	require.NotContains(t, d.ok("show", harness.Itoa(charge), "--json"), "descendant")
}

func TestADryRunNamesTheChildrenThatEndAndTheParentThatContinues(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	p := harness.NewRigOn(t, d.pool).Parents()
	notes := d.run("cancel", harness.Itoa(p.Calls), "--dry-run").err
	require.Contains(t, notes, fmt.Sprint("started with Start or Call: ", p.Called))
	require.NotContains(t, notes, "do not end with it")
	require.Contains(t, d.run("mark-succeeded", harness.Itoa(p.Calls), "--dry-run").err, "do not end with it")
	require.Contains(t, d.run("mark-succeeded", harness.Itoa(p.Called), "--dry-run").err,
		fmt.Sprint("continues 1 job whose awaited child has then ended, without a result: ", p.Calls))
}
