// Package planner makes all decisions of a worker's claimer. It has no connection and reads no clock.
//
// The claimer calls [Planner.Next], carries out the [Step] that it returns, and passes the result back. Other goroutines report events.
// Each call gets the time, and is made under the dispatcher's lock. Package simulation runs whole fleets this way, without a database.
//
// # Steps
//
// A claim takes jobs. A poll only reads which lanes have due jobs, and when the next job will be due. Next returns the first step
// of this table that applies:
//
//	step     when                                                          the result goes to
//	Stop     the worker shuts down
//	Unlock   the worker is waking
//	any      the last step has a sequel (see below)
//	Lock     the worker is drowsy                                          Locked
//	Wait     the worker cannot record results or renew leases
//	Claim    the alarm's claim is due, and a task has room                 Claimed
//	Search   in place of that claim, if its lanes must be found first      Searched
//	Poll     the alarm's poll is due                                       Polled
//	Claim    a limit allows a task again                                   Claimed
//	Wait     until the alarm is due, a limit ends, or an event arrives
//
// A step that fails goes to Failed, which makes a claim due. The sequel of a Search is its Claim. The sequel of a Poll is its next
// page, or the Ack that reports to other workers that nothing is due.
//
// # What follows a claim or a poll
//
//	result                                                      next
//	a claim leaves lanes or named tasks that may have jobs      a claim
//	a claim finds jobs, and the worker is awake                 a claim; after 2 to 10 ms if it found fewer than it had room for
//	a claim fills its room of two or more jobs                  a claim
//	any other claim of a worker that is asleep                  a poll
//	a claim finds no job                                        a poll; after a burst, claims until none has found a job for 20 ms
//	a poll finds due jobs                                       a claim of the tasks that it names
//	that claim finds no job, because the jobs are blocked       idle, with a poll after 50 ms to 1 s
//	a poll finds no due job                                     idle, with a claim when the next job is due
//	a claim becomes due during a poll                           that claim; the poll does not count
//	a claim that only a limit has caused                        nothing: the last poll still holds
//
// # When a worker sleeps
//
// A worker is asleep while it relies on its advisory locks, which make enqueues notify it. Its handlers may be running, and it claims
// and polls without giving up the locks. Package sleep keeps the phase:
//
//	phase      next poll when idle                 next phase
//	awake      PollInterval, doubling to 30 s      drowsy, when it becomes idle and notifications arrive
//	drowsy                                         dozing, when Lock succeeds, with a poll immediately; otherwise awake
//	dozing     50 ms, doubling to 30 s             sleeping, when a poll shows that all transactions from before the locks have ended
//	sleeping   30 s: the fallback poll
//	waking                                         awake, after Unlock, with a claim immediately
//
// A worker that is dozing or sleeping begins waking after a burst of 8 wake-ups within 80 ms, or when a claim is due and no task has
// room. It is awake immediately when its LISTEN connection breaks or is replaced. A worker with PollOnly, and RunOnce, stay awake.
//
// # Events
//
//	event                                              effect
//	Notified: a job is pending                         a claim: now if this worker has the turn, otherwise unless an ack comes in time
//	Acked: another worker has polled                   ends that wait; a claim when the next job is due
//	Enqueued by this process                           a claim or quick polls, unless a notification will come
//	Listening: notifications begin or cease            a claim, or quick polls
//	LimitsChanged                                      a claim with a probe; jobs that were claimed ahead are given back
//	the dispatcher has a free slot or a retry          sets the alarm (dispatch.Alarm)
//
// # Parts
//
// Each part owns its state, and only the planner connects them: sleep (phases and intervals), search (when to search for lanes),
// throttle (tasks and lanes that wait for a limit), turns (the order of tasks and lanes) and wakeup (which worker claims a new job).
package planner
