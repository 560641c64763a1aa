//go:build !base

package systems

// The parts of rebase's client that differ in a build with another commit: see base.go. Code that needs a recent addition
// to the library belongs here, and its substitute in head_base.go.

import (
	"github.com/rebasejobs/rebase/internal/worker/claimer"
	"github.com/rebasejobs/rebase/internal/worker/recorder"
)

const rebaseName = "rebase"

var claimSQL, succeedSQL, overSQL = claimer.Statements["claimSQL"], recorder.Statements["succeedRangeSQL"], recorder.Statements["overSQL"]
