package action_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/store/family"
)

func notesOf(o family.Outlook) []action.Note { return action.Families{Outlook: o}.Notes() }

func link(parent int64, bond family.Bond, step string) family.Link {
	return family.Link{Parent: parent, Child: parent + 1, Bond: bond, Step: step}
}

func TestTheNoteOnAChildStatesWhatItsParentHasDone(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 200)
	for cause, sentence := range map[family.Link]string{
		link(1, family.Reacted, "bill"): `Job 1 has got the failure of its child 2, and has then begun "bill".`,
		link(1, family.Reacted, ""):     `Job 1 has got the failure of its child 2, and has then begun a step or a wait.`,
		link(1, family.Reacted, long):   `xx…".`,
		link(1, family.Passed, "bill"):  `Job 1 has stopped waiting for its child 2, and has then begun "bill".`,
		link(1, family.Finished, ""):    `Job 1 has waited for its child 2, and has succeeded without it.`,
		link(1, family.Holding, ""):     `Job 1 has got the failure of its child 2, and can still react to it, so check again when it has ended.`,
		link(1, family.Orphaned, ""):    `Job 1 is deleted, or has lost the step that started its child 2.`,
	} {
		notes := notesOf(family.Outlook{Continued: []int64{2}, Causes: []family.Link{cause}})
		require.Len(t, notes, 1)
		require.Contains(t, notes[0].Text, "A parent has continued without job 2, or was cancelled. Job 1 ")
		require.Contains(t, notes[0].Text, sentence+" A retry can repeat work")
		require.Empty(t, notes[0].Steps)
	}
}

func TestTheNoteOnChildrenHasOneExampleOfEachOfThreeCauses(t *testing.T) {
	t.Parallel()
	text := notesOf(family.Outlook{Continued: []int64{2, 4}, Causes: []family.Link{
		link(1, family.Reacted, "bill"), link(3, family.Reacted, "bill"), link(5, family.Reacted, "refund"),
		link(7, family.Passed, "bill"), link(9, family.Finished, ""),
	}})[0].Text
	require.Regexp(t, `^Parents have continued without jobs 2, 4, or were cancelled\. Job 1 [^.]*\. Job 5 [^.]*\. Job 7 [^.]*\. A retry`, text)
}

func TestTheNoteOnAKeptFailureNamesTheFirstParentAndCountsSeveral(t *testing.T) {
	t.Parallel()
	keeping := []family.Link{link(1, family.Reacted, "bill"), link(3, family.Reacted, "bill")}
	require.NotContains(t, notesOf(family.Outlook{Keeping: keeping[:1]})[0].Text, "In all")
	note := notesOf(family.Outlook{Keeping: keeping})[0]
	require.Regexp(t, `^Job 1 has got .* In all, 2 parents keep a failure\.`, note.Text)
	require.Contains(t, note.Runbook, "#parents-and-children-have-failed")
}

func TestTheNoteOnARepairNamesTheMissingRelatives(t *testing.T) {
	t.Parallel()
	const (
		children = "Children have also failed or were cancelled: job 3. A parent that is retried alone gets their failures. "
		parents  = "Parents have also failed or were cancelled: job 1. The retry of a child does not continue them. "
		together = "Fix the cause, and redrive the parents and their children together."
		alone    = "Fix the cause, and redrive job 2."
	)
	repair := family.Repair{IDs: []int64{2}, Failed: true}
	for text, o := range map[string]family.Outlook{
		alone:                         {Repair: repair},
		children + together:           {Repair: repair, Children: []int64{3}},
		parents + together:            {Repair: repair, Parents: []int64{1}},
		children + parents + together: {Repair: repair, Children: []int64{3}, Parents: []int64{1}},
		alone + " The repair takes only the first 1 job, so check again afterwards.": {Repair: family.Repair{IDs: []int64{2}, More: true}},
	} {
		notes := notesOf(o)
		require.Len(t, notes, 1)
		require.Equal(t, text, notes[0].Text)
		require.Empty(t, notes[0].Runbook)
	}
}

func TestTheStepOfARepairSelectsTheStatusesOfItsJobs(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		failed, cancelled bool
		flags, of         string
	}{
		{true, false, "", "id=1+2&status=failed"},
		{false, true, " --status failed,cancelled", "id=1+2&status=cancelled"},
		{true, true, " --status failed,cancelled", "id=1+2"},
	} {
		notes := notesOf(family.Outlook{Repair: family.Repair{IDs: []int64{1, 2}, Failed: c.failed, Cancelled: c.cancelled}})
		want := action.Step{Args: "redrive --id 1,2" + c.flags, Button: "Redrive 2 jobs", Address: "confirm?do=redrive&of=" + url.QueryEscape(c.of)}
		require.Equal(t, []action.Step{want}, notes[0].Steps)
	}
}

func TestARetryHarmsAFamilyIfItRunsAReplacedChildOrLacksAChild(t *testing.T) {
	t.Parallel()
	harms := func(o family.Outlook) bool { return action.Families{Outlook: o}.Harms() }
	require.True(t, harms(family.Outlook{Continued: []int64{2}}))
	require.True(t, harms(family.Outlook{Children: []int64{2}}))
	require.False(t, harms(family.Outlook{Parents: []int64{1}, Keeping: []family.Link{link(1, family.Reacted, "")}}))
}

func TestARedriveTakesTheJobsOfEachRoundAndStatusTogether(t *testing.T) {
	t.Parallel()
	of := func(status rebase.Status, ids ...int64) rebase.Filter {
		return rebase.Filter{Status: status, IDs: rebase.IDs(ids...)}
	}
	const failed, cancelled = rebase.StatusFailed, rebase.StatusCancelled
	groups := []rebase.Filter{of(failed, 1, 3, 4), of(cancelled, 2)}
	f := action.Families{Rounds: map[int64]int{1: 2, 2: 1}}
	require.Equal(t, []rebase.Filter{of(failed, 3, 4), of(cancelled, 2), of(failed, 1)}, f.InRounds(groups))
}
