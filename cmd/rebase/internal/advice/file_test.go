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

// importFile runs the recipe of the reference for the file with the name, and returns its output. oldAndNew are the
// changes that a reader makes to it.
func importFile(t *testing.T, r *harness.Rig, name, text string, oldAndNew ...string) (string, error) {
	if _, err := exec.LookPath("psql"); err != nil && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skip("psql is not installed")
	}
	var script string
	for _, m := range codeInDocument.FindAllStringSubmatch(files(t, pages)["sql.md"], -1) {
		if strings.Contains(m[2], name) {
			script = strings.NewReplacer(oldAndNew...).Replace(otherschema.Schema.SQL(m[2]))
		}
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
	cmd.Dir = t.TempDir()
	cmd.Env = append(cmd.Environ(), "DATABASE_URL="+pgtest.URL(t, r.Pool), "PSQLRC="+os.DevNull)
	require.NoError(t, os.WriteFile(filepath.Join(cmd.Dir, name), []byte(text), 0o600))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestTheRecipesForAFileEnqueueEachLineOnceOrNothing(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"subscribers.csv":   "\ufeffemail,name\r\nada@example.org,\"Ada, \"\"A\\\"\"\"\r\nzoe@example.org,Zoë\r\n",
		"subscribers.jsonl": `{"email": "ada@example.org", "name": "Ada, \"A\\\""}` + "\r\n" + `{"email": "zoe@example.org", "name": "Zoë"}` + "\r\n\r\n",
	} {
		r := harness.NewRig(t)
		out, err := importFile(t, r, name, text+"a,broken,line\r\n")
		require.Error(t, err, name)
		require.Contains(t, out, "line 4")
		require.Zero(t, r.Count(`true`))
		for range 2 {
			out, err := importFile(t, r, name, text)
			require.NoError(t, err, out)
			require.Equal(t, []string{`Ada, "A\"`, "Zoë"}, harness.List[string](r, `select payload ->> 'name' from rebase.jobs order by id`), name)
		}
	}
}

func TestTheRecipeForCSVTakesEachColumnByItsName(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"name,email\nAda,a@example.org\nAda,b@example.org\n",
		"Email, NAME\na@example.org, Ada\n b@example.org, Ada",
		"\ufeff\"Name\",\"Email\"\r\nAda,a@example.org\r\nAda,b@example.org\r\n",
		"name,email\nAda,a@example.org\nAda,b@example.org\n\n",
		"name,email\r\nAda,a@example.org\r\nAda,b@example.org\r\n\r\n\r\n",
		"id,email,user's town,name\n1,a@example.org,London,Ada\n2,b@example.org,,Ada\n",
	} {
		r := harness.NewRig(t)
		out, err := importFile(t, r, "subscribers.csv", text)
		require.NoError(t, err, out)
		require.Equal(t, []string{`{"name": "Ada", "email": "a@example.org"}`, `{"name": "Ada", "email": "b@example.org"}`},
			harness.List[string](r, `select payload::text from rebase.jobs order by id`), text)
	}
}

func TestTheRecipeForCSVTakesAnotherSeparatorAndKeepsEmptyLinesInAValue(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const text = "name;email\n\"Ada;\n\nL., B.\";a@example.org\n\n"
	out, err := importFile(t, r, "subscribers.csv", text)
	require.Error(t, err, out)
	out, err = importFile(t, r, "subscribers.csv", text, `','`, `';'`)
	require.NoError(t, err, out)
	require.Equal(t, []string{"Ada;\n\nL., B."}, harness.List[string](r, `select payload ->> 'name' from rebase.jobs`))
}

func TestTheRecipeForCSVRefusesAFileWithoutItsHeader(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for text, want := range map[string]string{
		"email,phone\na@example.org,1\n":              `column "name"`,
		"name,mail\nAda,a@example.org\n":              `column "email"`,
		"a@example.org,Ada\nb@example.org,Bob\n":      `column "email"`,
		"sep=,\nemail,name\na@example.org,Ada\n":      "ERROR",
		"email,name\nemail,name\na@example.org,Ada\n": "line 2",
		"email,name,email\na@example.org,Ada,b@c\n":   "more than once",
		"": "ERROR",
	} {
		out, err := importFile(t, r, "subscribers.csv", text)
		require.Error(t, err, text)
		require.Contains(t, out, want)
	}
	require.Zero(t, r.Count(`true`))
}
