package cli_test

import (
	"bytes"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/cli"
)

// A hesitation is an operator who confirms after something has happened.
type hesitation struct {
	meanwhile func()
	yes       io.Reader
}

func (h hesitation) Read(p []byte) (int, error) {
	h.meanwhile()
	return h.yes.Read(p)
}

func (d *desk) confirmAfter(meanwhile func(), args ...string) result {
	var out, errs bytes.Buffer
	streams := d.streams(&out, &errs)
	streams.InTTY = true
	streams.ErrTTY = true
	streams.In = hesitation{sync.OnceFunc(meanwhile), strings.NewReader("yes\n")}
	code := cli.Run(d.t.Context(), args, streams)
	require.Zero(d.t, code, errs.String())
	return result{code, out.String(), errs.String()}
}

func TestACommandLeavesAJobThatHasEnteredItsFilterSinceTheQuestion(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	early, late := d.enqueue("a", nil), d.enqueue("a", nil)
	d.end(early, rebase.StatusFailed, time.Minute, "boom")
	r := d.confirmAfter(func() { d.end(late, rebase.StatusFailed, time.Minute, "boom") }, "delete", "--error", "boom")
	require.Contains(t, r.out, "deleted 1 of 1 job")
	require.Contains(t, r.err, "left 1 job that had changed or arrived since the question")
	require.Equal(t, rebase.StatusFailed, d.job(late).Status)
}

func TestPurgeDeletesAnOldJobThatBecameUnneededDuringItsQuestionButNoNewerOne(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	old, needed := d.enqueue("a", nil), d.enqueue("a", nil)
	waiter := d.enqueue("a", &rebase.EnqueueOptions{After: []int64{needed}})
	d.end(old, rebase.StatusSucceeded, time.Hour, "")
	d.end(needed, rebase.StatusSucceeded, time.Hour, "")
	r := d.confirmAfter(func() { d.end(waiter, rebase.StatusSucceeded, 0, "") }, "purge", "--older-than", "1m")
	require.Contains(t, r.out, "deleted 2 jobs")
	require.Equal(t, rebase.StatusSucceeded, d.job(waiter).Status)
}

func TestJobsThatALimitOrATimeLeavesOutHaveNotEnteredTheFilter(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ended(3, "a", rebase.StatusFailed, time.Hour)
	require.NotContains(t, d.confirmAfter(func() {}, "delete", "--task", "a", "--limit", "1").err, "since the question")
	r := d.confirmAfter(func() { d.enqueue("a", nil) }, "delete", "--task", "a", "--created-before", "1us")
	require.NotContains(t, r.err, "since the question")
	require.Equal(t, 1, d.count("true"))
}
