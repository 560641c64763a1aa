//go:build unix

// The words in the notes and in the audit that the rules know. The program has more actions
// of handlers, which mean nothing to the rules.

package record

// How a transaction or an operation ended, in What.
const (
	Committed  = "committed"
	RolledBack = "rolled back"
	Unknown    = "unknown"
	Refused    = "refused" // of operations: the library returned an error
)

// The operations of operators, in Task.
const (
	OpCancel  = "cancel"
	OpRetry   = "retry"
	OpRedrive = "redrive"
	OpPause   = "pause"
	OpResume  = "resume"
	OpLook    = "look"
)

// The actions of handlers that call CompleteTx, in On.
const (
	DoesComplete = "complete"
	DoesUndo     = "undo" // CompleteTx, then a rollback, then an error
	DoesForget   = "forget"
)

// What a run has come to; some of what the library makes of it.
const (
	CameNil         = "nil"
	CameFail        = "fail"
	CamePermanent   = "permanent"
	CameSnooze      = "snooze"
	CameCancelled   = "cancelled"
	CameContext     = "context"     // cut short by its context, and returned the cause
	CameHalf        = "half"        // cut short by its context, and returned nil
	CameInfra       = "infra"       // an error that proves an outage
	CameCut         = "cut"         // one that doesn't show whose connection it was
	CameUnsure      = "unsure"      // a commit of CompleteTx without an answer
	CameUncommitted = "uncommitted" // CompleteTx rolled back, and returned nil
	CameDead        = "dead"        // about to kill its process
)

// Failover is the name of a fault. Its note contains the times when the primary was killed (From), when all
// clients were led to the new one (At), and when the last replayed transaction had ended (N).
const Failover = "failover"

// ChildOf is the number of the job that a run makes. A fence alone would not do: all jobs of
// a claim have the same.
func ChildOf(job, fence int64) int64 { return (fence^job*0x1E3779B97F4A7C15)&(1<<62-1) | 1<<62 }
