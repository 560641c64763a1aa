package browser_test

// An action does what its preview said, while transactions add jobs and workers change them.

import (
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// formIDs is the maximum number of jobs in a form.
const formIDs = 50_000

const confirmButton = `//form[@class="stack"]//button`

func TestAnActionChangesOnlyTheJobsOfItsPreviewAndAccountsForEach(t *testing.T) {
	t.Parallel()
	const moved = harness.CrowdEnded + harness.CrowdStarted
	for _, size := range harness.CrowdSizes() {
		for _, c := range []struct {
			do, status, button, done string
			missed                   int
		}{
			{"cancel", "pending", "Cancel", "cancelled", harness.CrowdEnded},
			{"delete", "pending", "Delete", "deleted", moved},
			{"run", "pending", "Run now", "made due", moved},
			{"redrive", "failed", "Redrive", "redriven", moved},
		} {
			t.Run(fmt.Sprint(c.do, size), func(t *testing.T) {
				u := newUser(t, 1280, 900, 1)
				crowd := u.Crowd(size, c.status == "failed")
				counted := min(size, formIDs)
				u.open("confirm?do=" + c.do + "&of=" + url.QueryEscape("task=crowd&status="+c.status))
				if size > counted {
					u.sees(c.button + " the first 50,000 ")
				}
				crowd.Meanwhile()
				u.activate(fmt.Sprintf(`//button[.="%s %s jobs"]`, c.button, format.Number(counted)))
				u.sees(format.Number(counted-c.missed) + " jobs were " + c.done + ".")
				left := 0 // because they have changed, or no longer match
				for _, m := range regexp.MustCompile(`The action left (?:out )?(\d+) jobs? that had`).FindAllStringSubmatch(u.text(), -1) {
					n, err := strconv.Atoi(m[1])
					require.NoError(t, err)
					left += n
				}
				require.Equal(t, c.missed, left)
				u.sees("The filter also selects " + format.AtLeast(min(size-counted+harness.Latecomers, formIDs), size > counted) + " jobs")
				crowd.RequireChanged(counted-c.missed, counted)
			})
		}
	}
}

func TestACancellationOfSequencesStartsNoneOfTheirJobs(t *testing.T) {
	t.Parallel()
	for _, size := range harness.CrowdSizes() {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			u := newUser(t, 1280, 900, 1)
			requireNoStart := u.Sequences(size)
			u.open("confirm?do=cancel&of=task%3Dimport")
			if size > formIDs {
				u.sees("There are too many unfinished jobs of import for this page")
				u.sees(`rebase cancel \ --task import`)
				require.True(t, eval[bool](u, `%s === null`, at(confirmButton)))
				_, err := u.Q.CancelAll(t.Context(), rebase.Filter{Task: "import"}, "") // so that the worker can stop
				require.NoError(t, err)
			} else {
				u.activate(confirmButton)
				u.sees(format.Number(size) + " jobs were cancelled.")
			}
			requireNoStart()
		})
	}
}

func TestAnOrderThatIsPaidAfterThePreviewStays(t *testing.T) {
	t.Parallel()
	for button, result := range map[string]string{"Cancel 20 jobs": "19 jobs", "Only the first 10": "9 jobs"} {
		t.Run(button, func(t *testing.T) {
			u := newUser(t, 1280, 900, 1)
			pay := u.Orders(20)
			u.Exec(`update rebase.jobs set lane = 'z' where id > 10`) // the first order is among the first ten of the list
			u.open("confirm?do=cancel&of=signal%3Dpaid")
			paid := pay()
			u.activate(fmt.Sprintf(`//button[.=%q]`, button))
			u.sees(result + " were cancelled. The action left 1 job that had ended, or no longer matched the filter.")
			require.Equal(t, rebase.StatusPending, u.Status(paid))
		})
	}
}
