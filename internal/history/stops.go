package history

import "slices"

// An Entry is the part of an entry that Stops reads.
type Entry struct {
	Run     int
	Outcome Outcome
}

// Stops returns how many runs in a row have stopped, up to the run with the given number. A
// run that a shutdown has interrupted neither counts nor ends the row. A run that ends in a wait adds no entry.
// It leaves a gap in the numbers of the runs, and that gap ends the row.
func Stops(entries []Entry, run int) (n int) {
	for _, e := range slices.Backward(entries) {
		switch {
		case e.Run != run:
		case e.Outcome == Stopped:
			n++
			run--
		case e.Outcome == Released:
			run--
		}
	}
	return n
}

// JustStopped is the SQL condition that the latest ended run of an unfinished job was a stop. It is never null. job is
// an alias of rebase.jobs.
func JustStopped(job string) string {
	run := job + `.runs - (` + job + `.status = 'running')::int`
	return `(` + LastEntry(job) + ` @> jsonb_build_object('outcome', '` + string(Stopped) + `', 'run', ` + run + `)) is true`
}
