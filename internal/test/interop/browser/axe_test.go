package browser_test

// An automated check finds faults such as low contrast, fields without a name, and a wrong order of headings. It is axe-core, which npm
// fetches once into the user's cache: it has 600 kB and a licence of its own (MPL-2.0).

import (
	"archive/tar"
	"compress/gzip"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

const axeVersion = "4.14.2"

// axe returns the source of axe-core.
func axe(t *testing.T) string {
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	dir := filepath.Join(cache, "rebase-tests")
	file := filepath.Join(dir, "axe-core-"+axeVersion+".tgz")
	if _, err := os.Stat(file); err != nil {
		require.NoError(t, os.MkdirAll(dir, 0o755))
		if out, err := exec.CommandContext(t.Context(), "npm", "pack", "--silent", "--pack-destination", dir, "axe-core@"+axeVersion).CombinedOutput(); err != nil {
			lacks(t, "npm cannot fetch axe-core: %v %s", err, out)
		}
	}
	f, err := os.Open(file)
	require.NoError(t, err)
	defer f.Close()
	zipped, err := gzip.NewReader(f)
	require.NoError(t, err)
	for archive := tar.NewReader(zipped); ; {
		header, err := archive.Next()
		require.NoError(t, err, "the package has no axe.min.js")
		if header.Name == "package/axe.min.js" {
			source, err := io.ReadAll(archive)
			require.NoError(t, err)
			return string(source)
		}
	}
}

// A fault is a rule of axe-core that a page breaks.
type fault struct {
	Rule, Help string
	Elements   []string
}

// faults returns the faults that axe-core finds on the page. Without resultTypes, it would also describe each element that passes.
func (u *user) faults(source string) []fault {
	u.t.Helper()
	eval[bool](u, "%s; true", source)
	return evalLater[[]fault](u, `axe.run({resultTypes: ['violations']}).then(r => r.violations.map(v => ({Rule: v.id, Help: v.help, Elements: v.nodes.slice(0, 5).map(n => n.html)})))`)
}

func evalLater[T any](u *user, expression string) T {
	u.t.Helper()
	v, err := chromedp.Run(u.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	require.NoError(u.t, err)
	return v
}

// colours makes the user prefer light or dark pages.
func (u *user) colours(scheme string) {
	u.t.Helper()
	_, err := chromedp.Call(u.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}})
	require.NoError(u.t, err)
}

// mainScreens are checked in both colour schemes. Only the long form checks the other screens in the light one.
var mainScreens = []string{"overview", "jobs", "dead", "job", "task", "confirm", "edit", "schedules", "workers", "webhooks"}

func TestNoScreenHasFaultsOfAccessibility(t *testing.T) {
	t.Parallel()
	chromium(t)
	source := axe(t)
	for _, name := range []string{"empty", "trouble", "down"} { // "trouble" has everything that "healthy" has
		t.Run(name, func(t *testing.T) {
			u := scenes[name](t)
			for scheme, width := range map[string]int64{"light": 1280, "dark": 390} {
				if sampled := name == "trouble" || scheme == "dark"; !sampled && !harness.Long() {
					continue
				}
				u.run(chromedp.EmulateViewport(width, 900))
				u.colours(scheme)
				for screen, path := range u.screens() {
					if sampled := scheme == "dark" || slices.Contains(mainScreens, screen); !sampled && !harness.Long() {
						continue
					}
					u.show(path)
					require.Empty(t, u.faults(source), "%s, %s, %d px", screen, scheme, width)
					u.sees("rebase") // and the page does not scroll sideways
				}
			}
		})
	}
}
