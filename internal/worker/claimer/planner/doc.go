// Package planner makes all decisions of a worker's claimer. It has no connection and reads no clock.
//
// The claimer calls [Planner.Next], carries out the [Step] that it returns, and passes the result back. Other goroutines report events.
// Each call gets the time, and is made under the dispatcher's lock. Package simulation runs whole fleets this way, without a database.
//
// # The rule
//
// The workers with the same tasks take shifts by the server's clock (crew.go), and a worker skims in its shift (skim.go). While jobs are
// rare, a wake-up causes the skim. While they are frequent, enqueues do not notify, and each beat causes one.
//
// A skim claims the due jobs of any lane if they all fit. Otherwise it opens their tasks (agenda.go). The worker then claims from these
// tasks by priorities and turns, even outside its shift, until a poll finds no due job and closes them.
//
// # Steps
//
// Next returns the first step of this table that applies. A step that fails goes to Failed, which opens all tasks.
//
//	step     when                                                          the result goes to
//	Stop     the worker shuts down
//	Unlock   the worker is waking, or begins to beat
//	Claim    the last step was its Search
//	Poll     the last step was its previous page
//	Lock     the worker is drowsy                                          Locked
//	Wait     the worker cannot record results or renew leases
//	Skim     a wake-up is unread or a beat is due, in the worker's shift   Skimmed
//	Yield    the worker has read a task for its crew, and has no room
//	Claim    a claim is due, and an open task has room                     Claimed
//	Search   in place of that claim, if its lanes must be found first      Searched
//	Wait     such a claim has no slot, or the buffer is still well filled
//	Poll     a poll is due                                                 Polled
//	Claim    a limit allows a closed task again                            Claimed
//	Wait     until a timer expires, or an event arrives
//
// A worker also skims all tasks outside its shift: when its own pass has released jobs, and to find jobs without a notification. The
// latter happens once in each PollInterval while the worker has work, and 20, 40, 80 ms … after its own process has enqueued such a job.
//
// # Phases
//
// A worker is asleep while it is dozing, sleeping or beating. This is its usual state, even while its handlers run. Package sleep keeps the phase:
//
//	phase      polls all tasks                     next phase
//	awake      PollInterval, doubling to 30 s      drowsy, when LISTEN works and it has no backlog
//	drowsy                                         dozing, when Lock succeeds; otherwise awake
//	dozing     now, then 50 ms, doubling to 30 s   sleeping, when such a poll shows that all transactions from before the locks have ended
//	sleeping   every 30 s: the fallback poll       beating, when wake-ups of any tasks are frequent; the same applies while dozing
//	beating    every 30 s                          drowsy, when most beats are empty
//	waking                                         awake, after Unlock
//
// A worker that has had no free slot for 500 ms is waking, and leaves its crew. It is awake immediately when its LISTEN connection breaks.
// A worker with PollOnly, and RunOnce, stay awake.
//
// # What follows a claim or a poll
//
//	result                                                          next
//	a claim fills its room, or leaves lanes or priorities           a claim
//	any other claim that finds jobs                                 a poll; while beating, nothing; without LISTEN, a claim after a beat
//	a claim finds no job                                            a poll
//	a poll finds due jobs                                           a claim of the tasks that it names
//	that claim finds no job, because the jobs are blocked           these tasks are closed, and tried again after 50 ms to 1 s
//	a poll finds no due job                                         the tasks are closed, with timers for their next jobs
//	a claim becomes due during the poll of a worker that is awake   that claim; the poll does not count
//
// # Parts
//
// Each part owns its state, and only the planner connects them: sleep (phases and intervals), search (when to search for lanes),
// throttle (tasks and lanes that wait for a limit) and turns (priorities, and the order of tasks and lanes).
package planner
