package webhook

// An endpoint that never answers holds a slot for the whole timeout in each attempt, so two of them can occupy a worker.
// After several timeouts in a row, its lane is therefore put on hold, unless the worker still has a free slot for
// deliveries. Quick failures delay no other job, and count as answers.
//
// Requests that hang end later than those that are answered. So the rare timeouts of a healthy endpoint can end one after
// the other, and a timeout counts only if the endpoint has answered no request since that one began.

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/schema"
)

const (
	// silentAfter is the number of timeouts in a row after which an endpoint is paused. After the pause, one more is enough.
	silentAfter = 4
	// pausedTimeouts is the length of the pause, in timeouts.
	pausedTimeouts = 15
	// maxSuspects is the maximum number of endpoints without a running request whose timeouts are remembered.
	maxSuspects = 10_000
)

// A silence counts the timeouts of the endpoints in this process.
type silence struct {
	mu        sync.Mutex
	endpoints map[string]*series // those with running requests or with timeouts
}

// A series describes the latest requests to an endpoint.
type series struct {
	running  int
	answers  uint64
	timeouts int // since the latest answer
}

// A reply is the kind of the end of a request.
type reply uint8

const (
	answered reply = iota
	timedOut
	interrupted // the worker has ended the request, which proves nothing
)

// begin records that a request begins. end records its end, and reports whether the endpoint must be paused.
func (s *silence) begin(endpoint string) (end func(reply) (silent bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.endpoints[endpoint]
	if e == nil {
		s.makeRoomLocked()
		e = new(series)
		s.endpoints[endpoint] = e
	}
	e.running++
	before := e.answers
	return func(r reply) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		e.running--
		counts := r == timedOut && e.answers == before
		switch {
		case counts:
			e.timeouts++
		case r == answered:
			e.answers++
			e.timeouts = 0
		}
		if e.running == 0 && e.timeouts == 0 {
			delete(s.endpoints, endpoint)
		}
		return counts && e.timeouts >= silentAfter
	}
}

// makeRoomLocked forgets a random idle endpoint if there are too many.
func (s *silence) makeRoomLocked() {
	if len(s.endpoints) < maxSuspects {
		return
	}
	for id, e := range s.endpoints {
		if e.running == 0 {
			delete(s.endpoints, id)
			return
		}
	}
}

// replyOf classifies the end of a request. ctx is the handler's context. A DNS query or a handshake that hangs has the
// code of its phase, but also takes the whole timeout.
func (d *Dispatcher) replyOf(ctx context.Context, a Attempt) reply {
	failure, failed := errors.AsType[*DeliveryError](a.Err)
	switch {
	case !failed || a.Status != 0:
		return answered
	case failure.Code == "timeout" || a.Took >= d.opts.Timeout:
		return timedOut
	case ctx.Err() != nil:
		return interrupted
	}
	return answered
}

// pause returns the result of the attempt that has shown its endpoint to be silent. The delivery waits until the end of
// the pause, where Explain and the verdict find it.
func (d *Dispatcher) pause(timeout error) error {
	length := pausedTimeouts * min(d.opts.Timeout, maxPause/pausedTimeouts)
	return &bridge.HoldError{For: length, Err: rebase.RetryAfter(length, fmt.Errorf("%w%s", timeout, schema.SilentSuffix))}
}
