package advice_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheRecipesForAFileEnqueueEachLineOnceOrNothing(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("psql"); err != nil && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skip("psql is not installed")
	}
	for name, text := range map[string]string{
		"subscribers.csv":   "\ufeffemail,name\r\nada@example.org,\"Ada, \"\"A\\\"\"\"\r\nzoe@example.org,Zoë\r\n",
		"subscribers.jsonl": `{"email": "ada@example.org", "name": "Ada, \"A\\\""}` + "\r\n" + `{"email": "zoe@example.org", "name": "Zoë"}` + "\r\n\r\n",
	} {
		r := harness.NewRig(t)
		var script string
		for _, m := range codeInDocument.FindAllStringSubmatch(files(t, pages)["sql.md"], -1) {
			if strings.Contains(m[2], name) {
				script = otherschema.Schema.SQL(m[2])
			}
		}
		run := func(text string) (string, error) {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
			cmd.Dir = t.TempDir()
			cmd.Env = append(cmd.Environ(), "DATABASE_URL="+pgtest.URL(t, r.Pool), "PSQLRC="+os.DevNull)
			require.NoError(t, os.WriteFile(filepath.Join(cmd.Dir, name), []byte(text), 0o600))
			out, err := cmd.CombinedOutput()
			return string(out), err
		}
		out, err := run(text + "a,broken,line\r\n")
		require.Error(t, err, name)
		require.Contains(t, out, "line 4")
		require.Zero(t, r.Count(`true`))
		for range 2 {
			out, err := run(text)
			require.NoError(t, err, out)
			require.Equal(t, []string{`Ada, "A\"`, "Zoë"}, harness.List[string](r, `select payload ->> 'name' from rebase.jobs order by id`), name)
		}
	}
}
