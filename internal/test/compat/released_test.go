package compat

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/migrations"
)

// eachFile calls f with the released text and today's text of each file that matches the pattern.
func eachFile(t *testing.T, release, pattern string, f func(name, then, now string)) {
	module := os.DirFS(released(t, release))
	names, err := fs.Glob(module, pattern)
	require.NoError(t, err)
	require.NotEmpty(t, names)
	for _, name := range names {
		then, err := fs.ReadFile(module, name)
		require.NoError(t, err)
		now, err := os.ReadFile("../../../" + name)
		require.NoError(t, err)
		f(name, string(then), string(now))
	}
}

func TestReleasedMigrationsAreUnchanged(t *testing.T) {
	t.Parallel()
	same := func(name, then, now string) { require.Equal(t, then, now, name) }
	eachFile(t, firstRelease, "migrations/*.sql", same)
	for _, release := range releases[1:] {
		eachFile(t, release, "migrations/*.sql", same)
		eachFile(t, release, "webhook/internal/table/migrations/*.sql", same)
	}
}

// Users can install any commit of the main branch, so its migrations must not change either. An entry can go when a release has its file.
func TestMigrationsSinceTheLastReleaseAreUnchanged(t *testing.T) {
	t.Parallel()
	sums := map[string]string{
		"0021_apply_keys.sql":          "6e529718f523f6583f7f0d8e68faf8b1ea75d9b71a548916f328a787f6ca7c76",
		"0022_fair_passes.sql":         "fcd683a8efd9d309880e6923d034d823033d8a5f6ebf2802b536c89034cdf3e6",
		"0023_repairs_and_endings.sql": "1f446340b6c414dc357031999e9e07b0e932c2d31fef474e605b372ba4e057b9",
	}
	for name, sum := range sums {
		text, err := fs.ReadFile(migrations.FS, name)
		require.NoError(t, err)
		require.Equal(t, sum, fmt.Sprintf("%x", sha256.Sum256(text)), "%s has changed: write a new migration instead", name)
	}
}

func TestNoLineOfTheReleasedAPIIsLost(t *testing.T) {
	t.Parallel()
	eachSince(t, secondRelease, func(t *testing.T, release string) {
		eachFile(t, release, "api/*.txt", func(name, then, now string) {
			today := harness.APILines(now)
			for _, line := range harness.APILines(then) {
				require.True(t, slices.Contains(today, line), "%s has lost: %s", name, line)
			}
		})
	})
}
