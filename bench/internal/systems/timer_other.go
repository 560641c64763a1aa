//go:build !linux

package systems

import "time"

// A preciseTimer is only as precise as time.Sleep on this platform.
type preciseTimer struct{}

func newPreciseTimer() (preciseTimer, error) { return preciseTimer{}, nil }

func (preciseTimer) sleep(d time.Duration) error {
	time.Sleep(d)
	return nil
}

func (preciseTimer) Close() error { return nil }
