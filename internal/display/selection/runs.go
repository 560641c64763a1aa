package selection

import (
	"time"
)

// The runs of a schedule are recognised by their key, ID@SLOT, which docs/guides/schedules.md promises.

// SlotKey returns the idempotency key of the job of a slot.
func SlotKey(schedule string, slot time.Time) string {
	return schedule + "@" + slot.UTC().Format(time.RFC3339)
}
