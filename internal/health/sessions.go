package health

// Sessions that hold up jobs. The server can keep the session of a lost machine for hours, with its locks. Workers skip
// a locked row and log nothing, so the verdict names the session. This changes the words of a finding, and not its
// level or its action.

// blameLock makes the finding of a silent worker lead to the session that has locked one of its jobs. Workers take back
// all other jobs, so the first one shows the lock.
func (st *state) blameLock(f *Finding, w Worker) {
	x := st.explain(w.IDs[0])
	if len(x.Blockers) == 0 {
		return
	}
	f.Rest = "." + st.sentence(x)
	f.Next = "If the same process still holds the lock when you check again, end it." + rollsBack
	f.runbook = lostMachineRunbook
	f.Command = showSession(x.Blockers[0])
	if f.Action == Reclaim {
		f.Next += " A reclaim does not free a locked job. " + ReclaimCondition
	}
}
