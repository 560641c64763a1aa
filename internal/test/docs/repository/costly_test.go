package repository_test

import (
	"os"
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A costly test that has a new name would otherwise return to the quick run unnoticed.
func TestEachCostlyTestExists(t *testing.T) {
	inRoot(t)
	t.Parallel()
	code := map[string]string{} // by directory
	for name, text := range sources(t) {
		if strings.HasSuffix(name, "_test.go") {
			code[path.Dir(name)] += text
		}
	}
	listed := 0
	for dir, text := range code {
		list, _ := os.ReadFile(path.Join(dir, "testdata/costly.txt")) // most packages have none
		for name := range strings.FieldsSeq(string(list)) {
			listed++
			require.True(t, strings.Contains(text, "\nfunc "+name+"("), "%s/testdata/costly.txt names %s", dir, name)
		}
	}
	require.Positive(t, listed)
}
