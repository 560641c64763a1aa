package pg_test

import (
	"io/fs"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/migrations"
)

func named(t *testing.T, name string) pg.Schema {
	s, reason := pg.NewSchema(name)
	require.Empty(t, reason)
	return s
}

func TestNoMigrationKeepsTheDefaultSchemaItsChannelOrItsLocks(t *testing.T) {
	t.Parallel()
	prose := regexp.MustCompile(`--.*|'rebase: `)
	left := regexp.MustCompile(`.*(\brebase\b|\brebase_jobs\b|\b72[34]\d\b).*`)
	names, err := fs.Glob(migrations.FS, "*.sql")
	require.NoError(t, err)
	for _, name := range names {
		sql, err := fs.ReadFile(migrations.FS, name)
		require.NoError(t, err)
		require.Empty(t, left.FindAllString(prose.ReplaceAllString(named(t, "billing").SQL(string(sql)), ""), -1), name)
	}
}

func TestEachSchemaHasLocksOfItsOwn(t *testing.T) {
	t.Parallel()
	seen := map[int64]bool{}
	for _, name := range []string{"rebase", "a", "b", "billing_jobs"} {
		for _, lock := range []string{schema.WakeLock, schema.LimitLock, schema.ReplaceLock, schema.PassLock, schema.CrewLock} {
			key, err := strconv.ParseInt(strings.TrimPrefix(named(t, name).SQL("lock("+lock), "lock("), 10, 32)
			require.NoError(t, err)
			require.Positive(t, key)
			require.False(t, seen[key], "%s of %s", lock, name)
			seen[key] = true
		}
	}
}

func TestEachNameThatNeedsQuotesIsRefused(t *testing.T) {
	t.Parallel()
	words := harness.List[string](harness.NewRig(t), `select word from pg_get_keywords() where quote_ident(word) <> word`)
	require.Contains(t, words, "user")
	for _, word := range words {
		_, reason := pg.NewSchema(word)
		require.NotEmpty(t, reason, word)
	}
}
