package systems

import (
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// A preciseTimer is a timer of the kernel. An idle Go process waits for its own timers in whole milliseconds, so
// concurrent sleeps of one millisecond would take one and a half.
type preciseTimer struct {
	*os.File
	fd int
}

func newPreciseTimer() (preciseTimer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return preciseTimer{}, fmt.Errorf("timerfd_create: %w", err)
	}
	return preciseTimer{os.NewFile(uintptr(fd), "timer"), fd}, nil
}

func (t preciseTimer) sleep(d time.Duration) error {
	if err := unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil); err != nil {
		return fmt.Errorf("timerfd_settime: %w", err)
	}
	var expirations [8]byte
	_, err := t.Read(expirations[:])
	return err
}
