package bridge

import (
	"time"

	"github.com/rebasejobs/rebase/internal/payload"
)

// CheckUnit is payload.CheckUnit for the packages prom and webhook.
func CheckUnit(d time.Duration) (reason string) { return payload.CheckUnit(d) }
