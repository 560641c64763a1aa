package listener

import "time"

// The functions of this file are for tests.

// PingOpen reports whether the worker waits for its last ping.
func (l *Listener) PingOpen() bool {
	_, _, open := l.pingState()
	return open
}

// Reconnect makes it look as if the connection had broken, and as if another one had already proved itself.
func (l *Listener) Reconnect() {
	l.noteFailure(errSilent)
	l.hears()
}

// Ordered reports whether an order waits for the connection.
func (l *Listener) Ordered() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.order != nil
}

// CrewGap returns the time between two reads of the crew for late jobs.
func (l *Listener) CrewGap() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.crewGapLocked()
}

// Hear handles a notification.
func (l *Listener) Hear(payload string) { l.heard(payload) }
