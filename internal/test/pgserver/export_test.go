//go:build unix

package pgserver

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
)

// FindIn is Find with a PATH and patterns of the test's own.
var FindIn = findIn

// Devdb returns the argument of go run that starts a container.
var Devdb = devdb

// HidePlaces makes Find search only PATH until the test ends: the real places can't be emptied
// on a machine that has PostgreSQL. Not for parallel tests.
func HidePlaces(t *testing.T) {
	saved := places
	places = nil
	t.Cleanup(func() { places = saved })
}

// DownloadFrom replaces the source and the cache of the download until the test ends. It returns the announcements.
func DownloadFrom(t *testing.T, cache, releases, pins string) *strings.Builder {
	savedDownload, savedAnnounce := download, announce
	t.Cleanup(func() { download, announce = savedDownload, savedAnnounce })
	var mu sync.Mutex
	var lines strings.Builder
	download = func(ctx context.Context) (string, error) { return downloadTo(ctx, cache, releases, pins) }
	announce = func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(&lines, format, args...)
	}
	return &lines
}

var HasOnlyMusl = hasOnlyMusl
