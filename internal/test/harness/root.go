package harness

import (
	"os"
	"path/filepath"
	"runtime"
)

// Root returns the path of a file of the repository.
func Root(name string) string {
	_, file, _, _ := runtime.Caller(0)
	return filepath.Join(filepath.Dir(file), "../../..", name)
}

// Document is Root for a test in a nested module that reads the manual. The cache of go test ignores files outside the
// test's module, but it notices variables. So ./check sets one to a checksum of docs/ and prom/.
func Document(name string) string {
	_ = os.Getenv("REBASE_TEST_DOCUMENTS")
	return Root(name)
}
