package main

// The flags -scale, -list and -from.

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/bench/internal/results"
)

func TestScaleOfAllAndOfSomeScenarios(t *testing.T) {
	t.Parallel()
	cfg, err := parse([]string{"-scale", "0.5,retained=0.2", "-n", "idle=1"}, t.Output())
	require.NoError(t, err)
	require.Equal(t, "5,idle=1", cfg.Rounds.String())
	require.Equal(t, 1.0, cfg.Rounds.Of("idle"))
	require.Equal(t, 0.5, cfg.Scale.Of("drain"))
	require.Equal(t, 0.2, cfg.Scale.Of("retained"))
	require.Equal(t, "0.5,retained=0.2", cfg.Scale.String())
	require.Equal(t, 1_000_000, (&trial{bench: &bench{cfg: cfg}, scenario: retained}).scaled(5_000_000))
	for args, want := range map[string]string{
		"-scale 0":            "not a number above 0",
		"-scale 1,retaned=.2": `unknown scenario "retaned"`,
		"-scale NaN":          "not a number above 0",
		"-scale 1,drain=x":    "not a number above 0",
	} {
		_, err := parse(strings.Fields(args), t.Output())
		require.ErrorContains(t, err, want)
	}
}

func TestTheListSaysWhatEachScenarioAnswers(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	list(&out)
	for _, s := range allScenarios {
		require.True(t, strings.HasSuffix(s.asks, "?"), s.name)
		require.Contains(t, out.String(), s.asks)
	}
}

// The results of separate runs are shown together.
func TestEarlierRunsAreShownTogether(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var files []string
	for _, scenario := range []string{"drain", "memory"} {
		r := results.Report{Measurements: []results.Measurement{
			{Scenario: scenario, System: "rebase", Value: 60, Unit: "u"}, {Scenario: scenario, System: "river", Value: 10, Unit: "u"},
		}}
		files = append(files, filepath.Join(dir, scenario+".json"))
		require.NoError(t, r.Write(files[len(files)-1]))
	}
	cfg, err := parse([]string{"-from", strings.Join(files, ","), "-plot", dir}, t.Output())
	require.NoError(t, err)
	var out strings.Builder
	require.NoError(t, again(cfg, &out))
	require.Regexp(t, `drain +river +10 .* 6\s`, out.String())
	require.Regexp(t, `memory +rebase +60 `, out.String())
	require.FileExists(t, filepath.Join(dir, "memory.svg"))

	cfg.From = []string{filepath.Join(dir, "none.json")}
	require.ErrorIs(t, again(cfg, &out), os.ErrNotExist)
	require.NoError(t, os.WriteFile(cfg.From[0], []byte("{"), 0o600))
	var syntax *json.SyntaxError
	require.ErrorAs(t, again(cfg, &out), &syntax)
}
