//go:build unix

package record_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
)

func TestOnlyTheLastNoteOfAKilledProcessMayBeIncomplete(t *testing.T) {
	t.Parallel()
	const whole, cut = `{"k":"end","at":1}` + "\n", `{"k":"end","at":2,"wha`
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "p1.record"), []byte(whole+cut), 0o600))
	notes, err := record.Read(dir)
	require.NoError(t, err)
	require.Len(t, notes, 1)

	require.NoError(t, os.WriteFile(filepath.Join(dir, "p1.record"), []byte(cut+"\n"+whole), 0o600))
	_, err = record.Read(dir)
	require.ErrorContains(t, err, "line 1")
}

func TestAReaderReturnsALineOnceItIsComplete(t *testing.T) {
	t.Parallel()
	const text = `{"k":"end","at":2}` + "\n" + `{"k":"begin","at":1}` + "\n"
	r := record.Reader{Dir: t.TempDir()}
	name := filepath.Join(r.Dir, "p1.record")
	require.NoError(t, os.WriteFile(name, []byte(text[:len(text)-5]), 0o600))
	notes, err := r.Read()
	require.NoError(t, err)
	require.Len(t, notes, 1)

	require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	notes, err = r.Read()
	require.NoError(t, err)
	require.Equal(t, []record.Note{{Kind: record.Begin, At: 1, Process: "p1"}, {Kind: record.End, At: 2, Process: "p1"}}, notes)
}
