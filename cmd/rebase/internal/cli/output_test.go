package cli_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestOutputPrintsTheTextWithoutControlCharacters(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := harness.Itoa(harness.NewRigOn(t, d.pool).WithOutput())
	const run = "hush\n<script>\n"
	require.Equal(t, result{out: run + run, err: "-- run 1\n-- run 1, step ask\n-- run 2\n-- run 2, step ask\n"}, d.run("output", id))
	require.Regexp(t, `^{"run":1,"step":null,"at":"20[^"]+","text":"hush\\r\\n","dropped":0}\n{"run":1,"step":"ask",.*"<script>\\u001b\[2J"`,
		d.ok("output", id, "--json"))
	require.Equal(t, d.run("show", "99").code, d.run("output", "99").code)
	require.Equal(t, d.run("show", "99").code, d.run("output", "99", "--follow").code)
}

func TestOutputMakesABuildLogReadableAndReportsDroppedText(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	r := harness.NewRigOn(t, d.pool)
	id := r.Enqueue("build", nil)
	r.Exec(`select rebase.cancel($1)`, id)
	position := 18_800_000
	for n, text := range []string{"\x1b[32mok\x1b[", "0m\a\r", "\n1%\r2%\r", "99%\r100%"} {
		r.Exec(`insert into rebase.output values ($1, $2::int, $3, now(), 1, $2, '', $4)`, id, n+1, position, text)
		position += len(text)
	}
	const heading = "-- run 1; 18,800,000 bytes dropped before this\n"
	require.Equal(t, result{out: "ok\\x07\n100%\n", err: heading}, d.run("output", harness.Itoa(id)))
	require.Equal(t, result{out: "ok\\x07\n2%\n100%\n", err: heading + "-- cancelled\n"}, d.run("output", harness.Itoa(id), "--follow"))
}

func TestOutputFollowsAJobUntilItHasEnded(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	r := harness.NewRigOn(t, d.pool)
	id := r.Enqueue("t", nil)
	followed := make(chan result, 1)
	go func() { followed <- d.run("output", harness.Itoa(id), "--follow") }()
	r.Once("t", nil, func(ctx context.Context, job *rebase.Job) error {
		fmt.Fprint(job.Output(ctx), "first, ")
		r.Until(func() bool { return harness.Ask[bool](r, `select exists (select from rebase.output)`) }, "the text is stored")
		fmt.Fprint(job.Output(ctx), "last")
		return nil
	})
	require.Equal(t, result{out: "first, last\n", err: "-- run 1\n-- succeeded\n"}, harness.Await(t, followed))
}
