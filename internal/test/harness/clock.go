// Tests run on the real clock, at any time of any day. A slot that comes due during a test adds a job, and a full or
// half hour begins a new period of the counters and charts. A test either chooses slots that are far away, or lets the
// boundary pass before it begins.

package harness

import (
	"fmt"
	"time"
)

// DistantCron returns a yearly cron expression whose slots are at least five months before and after today.
func DistantCron() string {
	return fmt.Sprintf("0 0 1 %d *", (time.Now().UTC().Month()+5)%12+1)
}

// AvoidClockBoundary waits for the next full or half hour if it is less than 30 seconds away. Days and years also begin
// at a full hour. Call it after t.Parallel, and before the test stores a schedule or a period.
func AvoidClockBoundary() {
	const period, margin = 30 * time.Minute, 30 * time.Second
	left := time.Until(time.Now().Truncate(period).Add(period))
	if left < margin {
		Pause(left + time.Second) // the clock of a server in Docker can be slightly behind
	}
}
