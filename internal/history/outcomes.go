// Package history defines the outcomes in the column history of rebase.jobs, and the rules that derive from them whether
// a job is retrying. The outcomes are stored, and the functions in schema/ also write some of them, so they cannot
// change. The comment of rebase.Attempt describes them for users.
package history

// The outcomes with which a worker ends a run.
const (
	Succeeded = "succeeded"
	Failed    = "failed"   // a dead letter if no attempt is left
	Dead      = "dead"     // a dead letter, although attempts may be left
	Snoozed   = "snoozed"  // runs again later; no attempt used
	Setback   = "setback"  // an outage; runs again later; no attempt used
	Released  = "released" // not started, or interrupted by a shutdown; no attempt used
	Cancelled = "cancelled"
	Broken    = "broken" // the row cannot be read; the job is postponed like after a setback
)

// The outcomes of the other entries.
const (
	Tried     = "tried"     // a try of a step has failed, and the run may have continued
	Crashed   = "crashed"   // the reaper has taken the job back
	Marked    = "marked"    // by Queue.MarkSucceeded
	Edited    = "edited"    // by Queue.Edit
	Restarted = "restarted" // by Queue.Restart
)

// LastEntry is the SQL for the latest entry in the history of a job that is not an edit, or null. job is an alias of
// rebase.jobs.
func LastEntry(job string) string {
	return `(jsonb_path_query_array(` + job + `.history, '$[*] ? (@.outcome != "` + Edited + `")') -> -1)`
}
