package reaper

import "time"

// Age makes the lost claims look as if they had been lost for long.
func (l *Lost) Age() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.claims {
		c.lost = time.Now().Add(-lostFor)
	}
}
