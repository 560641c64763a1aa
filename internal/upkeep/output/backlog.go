package output

import "time"

// A worker starts no job while its text is behind (dispatch/text.go), and more slots only lengthen that wait. If this
// lasts, the worker warns, and its row in rebase.workers names the task for the verdict.

const (
	backlogStatements = 16          // about two seconds of text; fewer are only a burst
	backlogGap        = time.Minute // a backlog has ended if the text was not behind for this long
)

// A backlog is a series of statements at whose start the text was behind. Only the recorder's goroutine uses it.
type backlog struct {
	statements int
	latest     time.Time
	task       string // with the most text at that time
	warned     time.Time
}

// SlowedBy returns the task whose output keeps delaying the jobs of the worker, or "".
func (w *Writer) SlowedBy(now time.Time) string {
	if b := w.backlog; b.statements >= backlogStatements && now.Sub(b.latest) < backlogGap {
		return b.task
	}
	return ""
}

// watchBacklog counts a statement that begins now.
func (w *Writer) watchBacklog(now time.Time) {
	w.Dispatcher.Lock()
	task := w.Dispatcher.TaskBehindLocked()
	w.Dispatcher.Unlock()
	if task == "" {
		return
	}
	b := &w.backlog
	if now.Sub(b.latest) >= backlogGap {
		b.statements = 0
	}
	b.statements++
	b.latest = now
	b.task = task
	if b.statements == backlogStatements {
		w.heartbeat()
	}
	if b.statements >= backlogStatements && now.Sub(b.warned) > longestNews {
		b.warned = now
		w.Log.Warn("rebase: jobs write more output than the worker can store, so all its tasks start slowly", "task", task, "worker", w.Worker)
	}
}
