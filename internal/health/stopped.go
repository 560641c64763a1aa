package health

import (
	"fmt"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/store/symptom"
)

// A job that TaskOptions.Strict has stopped continues only when the code or the job changes. So one job that stays
// stopped is urgent, however many others succeed.

const fitTheCode = "The jobs continue within five minutes when a worker has code that fits: the previous code, or the change behind Job.Patched. A job that has already passed the change needs the changed code."

func stopsOf(task string) string { return "stops " + task }

// stopped returns the tasks whose jobs stay stopped.
func (st *state) stopped() (list []Finding) {
	var tasks []symptom.Stopped
	if read := symptom.ReadStopped(st.access, &tasks); read != nil {
		st.read(read...)
	}
	for _, s := range tasks[:min(len(tasks), shown)] {
		f := Finding{Kind: KindStopped, Level: Watch, Short: "a job of " + s.Task + " has stopped", Task: s.Task, Job: s.Job, cause: stopsOf(s.Task),
			Text: s.Task + ": ", Strong: "a job has stopped", Next: fitTheCode}
		if s.Lasts {
			f.Level = Act
		}
		if s.Jobs > 1 {
			f.Short = "jobs of " + s.Task + " have stopped"
			f.Strong = "at least " + format.Plural(s.Jobs, "job") + " have stopped"
		}
		f.Rest = fmt.Sprintf(" because of Strict. Job %d has been stopped for at least %s%s.",
			s.Job, st.age(s.Since), with(st.explain(s.Job).Job.LastError))
		list = append(list, f)
	}
	return list
}
