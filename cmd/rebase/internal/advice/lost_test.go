package advice_test

// The steps for a lost machine that has left an open transaction.

import (
	"sync"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

// chargeWaits inserts the key again, and waits for the open transaction.
var chargeWaits = step{run: func(s *shop) {
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = s.Pool.Exec(s.t.Context(), `insert into charges values (1)`) }) // chargedOnce detects a failure
	s.t.Cleanup(wg.Wait)
	s.LockWaits(1)
}}

var chargedOnce = step{run: func(s *shop) {
	s.Until(func() bool { return harness.Ask[bool](s.Rig, `select count(*) = 1 from charges`) }, "the waiting insert has committed")
}}

// skipsProbation spares the fixture's new worker its wait for renewals.
var skipsProbation = sql(`update rebase.claims set lease = '0'`)
