package bridge

import "time"

// Slack multiplies the time limits of each new dashboard. Tests raise it, so that a busy machine does not cut their
// pages short.
var Slack time.Duration = 1
