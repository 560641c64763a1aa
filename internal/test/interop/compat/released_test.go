package compat

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

// eachFile calls f with the released text and today's text of each file that matches the pattern.
func eachFile(t *testing.T, release, pattern string, f func(name, then, now string)) {
	module := released(t, release)
	names, err := fs.Glob(module, pattern)
	require.NoError(t, err)
	require.NotEmpty(t, names)
	for _, name := range names {
		then, err := fs.ReadFile(module, name)
		require.NoError(t, err)
		now, err := os.ReadFile("../../../../" + name)
		require.NoError(t, err)
		f(name, string(then), string(now))
	}
}

// edited has the checksums of the two files that were edited before the first tag. They must not change again.
var edited = map[string]string{
	"migrations/0023_repairs_and_endings.sql": "c1fbd4b20c922869692b4413853ffa68fc1eb83e6275e74ab215fd8409386863",
	"migrations/0026_one_owner.sql":           "ff4d6dd58e791393a7d743ae97031b91c610ea2ad80d35b50c31c0fb92eb7402",
}

func TestReleasedMigrationsAreUnchanged(t *testing.T) {
	t.Parallel()
	same := func(name, then, now string) {
		if sum, ok := edited[name]; ok {
			require.Equal(t, sum, fmt.Sprintf("%x", sha256.Sum256([]byte(now))), name)
			return
		}
		require.Equal(t, then, now, name)
	}
	eachFile(t, firstRelease, "migrations/*.sql", same)
	for _, release := range releases[1:] {
		eachFile(t, release, "migrations/*.sql", same)
		eachFile(t, release, "webhook/internal/table/migrations/*.sql", same)
	}
}

func TestNoLineOfTheReleasedAPIIsLost(t *testing.T) {
	t.Parallel()
	eachOf(t, releases[1:], func(t *testing.T, release string) {
		eachFile(t, release, "api/*.txt", func(name, then, now string) {
			today := harness.APILines(now)
			for _, line := range harness.APILines(then) {
				require.True(t, slices.Contains(today, line), "%s has lost: %s", name, line)
			}
		})
	})
}

var structType = regexp.MustCompile(`(?m)^(type .* struct \{\n)((?:\t.*\n|\n)*)\}`)

// An unexported field breaks cmp.Diff and literals without keys. A slice, a map or a function breaks the operator ==.
func TestReleasedStructsStayOpenAndComparable(t *testing.T) {
	t.Parallel()
	structs := 0
	eachFile(t, releases[len(releases)-1], "api/*.txt", func(name, then, now string) {
		today := map[string]string{}
		for _, m := range structType.FindAllStringSubmatch(now, -1) {
			today[m[1]] = m[2]
			structs++
		}
		for _, m := range structType.FindAllStringSubmatch(then, -1) {
			for _, fields := range []string{`unexported fields`, `\t(\[\]|map\[|func\(|json\.RawMessage)`} {
				if !regexp.MustCompile(fields).MatchString(m[2]) {
					require.NotRegexp(t, fields, today[m[1]], "%s: %s", name, m[1])
				}
			}
		}
	})
	require.NotZero(t, structs, "the pattern finds no struct")
}
