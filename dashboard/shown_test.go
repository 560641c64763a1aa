package dashboard_test

// Forms whose subject changes between showing and sending them.

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// changers are the columns of the table, and formCases are its rows. After a change, the form must change nothing if
// stops reports true. Otherwise it must still act, and must leave each job that the change has ended.
var changers = map[string]struct {
	change func(*site, formCase)
	stops  func(form string) bool
}{
	// The colleague takes the same action, and its subject then returns to a state like that of the page.
	"colleague": {
		func(s *site, c formCase) {
			s.send(s.form(s.get(c.page), c.button, c.typed))
			if c.restore != nil {
				c.restore(s)
			}
			s.Exec(`delete from rebase.button_presses`) // as if the colleague had used the command line
		},
		// These forms add something, and find exactly the state that they have shown.
		func(form string) bool {
			return !among("pause from the overview", "pause a lane", "disable", "ping", "enqueue")(form)
		},
	},
	// Each job that can run fails for good, each schedule fires, each hold gets longer, and the worker sends a heartbeat.
	"worker": {
		func(s *site, _ formCase) {
			s.Exec(`update rebase.jobs set status = 'pending', fence = 0 where status = 'running'; delete from rebase.claims`)
			passTime(s)
			returning(rebase.Permanent(harness.ErrBoom))(s)
			s.Exec(`insert into rebase.schedule_slots (schedule_id, slot) select id, now() from rebase.schedules where not paused`)
			s.Exec(`update rebase.limits set held_until = held_until + interval '1 hour'`)
			s.Exec(`update rebase.workers set seen_at = now()`)
		},
		among("run now", "restart", "cancel", "end a sleep", "approve in time", "run all now", "cancel all", "delete all",
			"remove a task's hold", "remove a hold", "reclaim", "fire a schedule", "fire it on its page", "fire it beside its job"),
	},
	"clock": {func(s *site, _ formCase) { passTime(s) }, among("end a sleep", "approve in time", "run now", "run all now")},
}

func among(forms ...string) func(string) bool {
	return func(form string) bool { return slices.Contains(forms, form) }
}

// passTime lets the delays and the timeouts of two hours end. No time of a change moves.
func passTime(s *site) {
	s.Exec(`update rebase.jobs set run_at = now() where status = 'pending' and run_at between now() and now() + interval '2 hours'`)
	s.Exec(`update rebase.steps set deadline = now() where deadline < now() + interval '2 hours'`)
}

func TestNoFormUndoesAChangeRepeatsWorkOrAnswersAnotherQuestion(t *testing.T) {
	t.Parallel()
	for name, c := range formCases() {
		for by, changer := range changers {
			t.Run(name+" after the "+by, func(t *testing.T) {
				pgtest.InCheckExcept(t, "approve in time after the clock", "redrive all after the colleague", "resume a task after the colleague",
					"fire a schedule after the worker", "remove a hold after the worker", "enable after the colleague")
				pgtest.InLongUnless(t, by != "clock" || changer.stops(name)) // the worker's change also lets time pass
				t.Parallel()
				s, _ := hookSite(t)
				c.prepare(s)
				f := s.form(s.get(c.page), c.button, c.typed)
				ended := func() []string {
					return harness.List[string](s.Rig, `select j::text from rebase.jobs j where finished_at > $1::text::timestamptz order by id`, f.values.Get("shown"))
				}
				changer.change(s, c)
				before, endedBefore := s.everything(), ended()
				a := s.send(f)
				if changer.stops(name) {
					require.Equal(t, before, s.everything(), a.text())
					return
				}
				require.NotEmpty(t, a.message(), a.text())
				require.Subset(t, ended(), endedBefore)
			})
		}
	}
}

func TestASignalIsRefusedIfItsWaitIsDecidedAndTheJobHasNotContinued(t *testing.T) {
	t.Parallel()
	yes, no := rebase.Signal[bool]("yes"), rebase.Signal[bool]("no")
	for reason, decide := range map[string]func(*site){
		"has reached its deadline": passTime,
		"has already got a signal": func(s *site) { require.NoError(t, no.Send(t.Context(), s.Q, 1, true)) },
	} {
		s := newSite(t, ann())
		s.Enqueue("a", nil)
		waiting(func(ctx context.Context, job *rebase.Job) error {
			_, err := job.Select(ctx, "answer", time.Hour, yes.Into(new(bool)), no.Into(new(bool)))
			return err
		})(s)
		f := s.form(s.get("job?id=1"), "Send the signal", url.Values{"value": {"true"}})
		f.address = "job?do=signal&id=1&signal=yes"
		decide(s)
		a := s.send(f)
		require.Equal(t, http.StatusConflict, a.code)
		require.Contains(t, a.text(), "The signal was not sent: the wait "+reason)
		require.False(t, slices.ContainsFunc(s.Explain(1).Signals, func(s rebase.StepInfo) bool { return s.Name == "yes" }))
		require.Equal(t, reason == "has reached its deadline", strings.Contains(a.text(), "and the job has not continued yet"))
	}
}

func TestOnePreviewRedrivesNoJobTwice(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	formCases()["redrive ten"].prepare(s)
	preview := s.get("confirm?do=redrive&of=task%3Da")
	s.send(s.form(preview, "Only the first 10", nil))
	returning(rebase.Permanent(harness.ErrBoom))(s)
	require.Equal(t, "2 jobs were redriven. The action left out 10 jobs that had changed since you opened the page.", s.send(s.form(preview, "Redrive 12 jobs", nil)).message())
}

func TestFireNowAsksBeforeItOverlaps(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Task: "a", Cron: harness.DistantCron(), NoOverlap: true}))
	s.Enqueue("a", nil)
	fire := func(page answer) answer { return s.send(s.form(page, "Fire now", nil)) }
	require.Equal(t, "Schedule “s” has fired.", fire(s.get("schedules")).message(), "job 1 is not one of the schedule")
	require.Contains(t, s.get("schedule?schedule=s").text(), "It has NoOverlap, so it misses")
	question := fire(s.get("schedule?schedule=s"))
	require.Contains(t, question.text(), "its job 2 has not ended")
	require.Equal(t, 2, s.Count("true"))
	require.Equal(t, []string{jobPath(3), jobPath(3), jobPath(2)}, fire(question).jobs())
	require.Contains(t, s.last, "/schedule?")
}

func TestAnActionOnALockedJobBlamesTheLock(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	s.Exec(`create function busy() returns trigger language plpgsql as 'begin raise lock_not_available; end';
		create trigger busy before update on rebase.jobs execute function busy()`)
	require.Contains(t, s.post("edit?do=edit&id=1", url.Values{"start": {"1h"}}).text(), "Nothing was changed: another session holds a lock")
}

func TestAMarkIsRefusedIfTheJobHasGotASignalSinceItsQuestion(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	approved := rebase.Signal[bool]("approved")
	order := func(ctx context.Context, job *rebase.Job) error {
		if _, _, err := approved.Await(ctx, job, time.Hour); err != nil {
			return err
		}
		return job.Sleep(ctx, "cool-off", time.Hour)
	}
	id := s.Enqueue("order", nil)
	s.Once("order", nil, order)
	mark := func() form { return s.form(s.get("confirm?do=mark&id=1"), "Mark as succeeded", nil) }
	outdated := mark()
	require.NoError(t, approved.Send(t.Context(), s.Q, id, true))
	require.Contains(t, s.send(outdated).text(), "Nothing was changed: the job has changed")
	s.Once("order", nil, order)
	require.Contains(t, s.send(outdated).text(), "Nothing was changed: the job has changed")

	require.Equal(t, "The sleep was ended.", s.send(s.form(s.get(jobPath(id)), "End the sleep now", nil)).message())
	require.Equal(t, "The job was marked as succeeded.", s.send(mark()).message())
}

func TestAPauseNamesThatOfAColleague(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	pause := s.form(s.get(""), "Pause", nil)
	require.NoError(t, s.Q.PauseTask(t.Context(), "a"))
	require.Contains(t, s.send(pause).heading(), "a colleague has paused the task")
}
