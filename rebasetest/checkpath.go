package rebasetest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
)

// CheckPath compares the lines of path.go with a file. It never overwrites a file, so a second run of a test cannot
// accept a change.

// CheckPath fails the test if a handler has changed, but its TaskOptions.Version has not. It compares the path of a job
// that has ended with the file testdata/paths/TASK+NAME.vVERSION.txt, and shows the difference. If that file is missing,
// CheckPath writes it and fails the test. Commit the file.
//
//	ended := rebasetest.Finish(t, pool, worker, Fulfil, order.ID)
//	rebasetest.CheckPath(t, pool, ended, "approved")
//
// Give each path through the handler its own name, such as "approved" and "timed-out".
//
// The path contains the job's steps, waits and children, and the names of the JSON fields in their values, in the
// payload and in the result. It omits the values, the order of the steps between two waits, and the numbers and UUIDs
// that are words of a name. The other keys of a map count as fields, so the test must use the same ones in each run.
//
// CheckPath does not check that the handler still has the path of the older jobs. [Finish] can test that.
func CheckPath(t TB, db DB, job *rebase.Job, name string) {
	t.Helper()
	if job == nil {
		t.Fatalf("rebasetest: CheckPath: nil job")
		return
	}
	d := open(t, db, nil)
	now, err := d.job(t.Context(), job.Task, job.ID)
	switch {
	case err != nil:
		t.Fatalf("rebasetest: read job %d: %v%s", job.ID, err, whichQueue(t, d))
	case now == nil:
		t.Fatalf("rebasetest: %v sees no job %d of task %q%s", d, job.ID, job.Task, whichQueue(t, d))
	case now.FinishedAt == nil:
		t.Fatalf("rebasetest: CheckPath: job %d of task %q has not ended; call Finish first:%s", job.ID, job.Task, list(t, d, []*rebase.Job{now}))
	}
	var version int
	var lines []string
	err = d.read(t.Context(), func(tx pg.Tx) (err error) {
		version, lines, err = readPath(t.Context(), tx, now)
		return err
	})
	if err != nil {
		t.Fatalf("rebasetest: read the path of job %d: %v", job.ID, err)
	}

	files := pathFiles(fileWord(job.Task) + "+" + fileWord(name))
	file := files.of(version)
	recorded, err := readLines(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := writeLines(file, lines); err != nil {
			t.Fatalf("rebasetest: CheckPath: %v", err)
		}
		t.Fatalf("rebasetest: wrote the path of task %q at Version %d to %s; commit that file, and run the test again%s",
			job.Task, version, file, files.sinceEarlier(version, lines))
	case err != nil:
		t.Fatalf("rebasetest: CheckPath: %v", err)
	case !slices.Equal(recorded, lines):
		t.Fatalf("rebasetest: the path of task %q at Version %d differs from %s (- file, + job):%s\n"+pathAdvice,
			job.Task, version, file, difference(recorded, lines), version+1, version+1, version)
	}
}

const pathAdvice = `If the handler has changed, set TaskOptions.Version to %d, and put the change behind job.Version >= %d.
A Version does not cover payloads and children's results, so keep reading their old fields.
If only the test has changed, or Version %d was never deployed, delete the file, and run the test again.`

const pathDir = "testdata/paths"

// pathFiles is the part of the name that the files of one task and name share.
type pathFiles string

func (p pathFiles) of(version int) string { return fmt.Sprintf("%s/%s.v%d.txt", pathDir, p, version) }

// sinceEarlier describes how the lines differ from the file of the next lower version. It returns "" if there is none.
func (p pathFiles) sinceEarlier(version int, lines []string) string {
	earlier := -1
	entries, _ := os.ReadDir(pathDir) // an error only shortens the message
	for _, entry := range entries {
		n, err := strconv.Atoi(strings.TrimSuffix(strings.TrimPrefix(entry.Name(), string(p)+".v"), ".txt"))
		if err == nil && n < version {
			earlier = max(earlier, n)
		}
	}
	recorded, err := readLines(p.of(earlier))
	if err != nil || slices.Equal(recorded, lines) {
		return ""
	}
	return fmt.Sprintf("\nKeep the old path for jobs with job.Version < %d (- Version %d, + Version %d):%s",
		version, earlier, version, difference(recorded, lines))
}

var unportable = regexp.MustCompile(`[^a-z0-9_-]+`)

// fileWord returns a part of a file's name that all systems accept. Different texts get different words, even if the
// file system ignores case.
func fileWord(text string) string {
	word := unportable.ReplaceAllString(strings.ToLower(text), "-")
	word = word[:min(len(word), 50)]
	if word == text {
		return word
	}
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%s=%x", word, sum[:4])
}

// readLines ignores what git and editors change: a byte order mark, the ends of lines, and empty lines.
func readLines(file string) (lines []string, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(strings.TrimPrefix(string(text), "\ufeff")) {
		if line := strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	return lines, nil
}

func writeLines(file string, lines []string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o777); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o666)
}

// difference lists the lines of both texts, and marks those that only one of them has.
func difference(before, after []string) string {
	// shared[i][j] is the length of the longest common subsequence of before[i:] and after[j:].
	shared := make([][]int, len(before)+1)
	for i := range shared {
		shared[i] = make([]int, len(after)+1)
	}
	for i := range slices.Backward(before) {
		for j := range slices.Backward(after) {
			if before[i] == after[j] {
				shared[i][j] = shared[i+1][j+1] + 1
			} else {
				shared[i][j] = max(shared[i+1][j], shared[i][j+1])
			}
		}
	}
	var text strings.Builder
	for i, j := 0, 0; i < len(before) || j < len(after); {
		both := i < len(before) && j < len(after)
		switch {
		case both && before[i] == after[j]:
			fmt.Fprintf(&text, "\n\t  %s", before[i])
			i++
			j++
		case j == len(after), both && shared[i+1][j] >= shared[i][j+1]:
			fmt.Fprintf(&text, "\n\t- %s", before[i])
			i++
		default:
			fmt.Fprintf(&text, "\n\t+ %s", after[j])
			j++
		}
	}
	return text.String()
}
