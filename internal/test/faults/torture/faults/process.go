//go:build unix

// What is done to worker processes. A process is dead for the checker from the moment when
// the signal is sent, and gone from the moment when Wait has returned.

package faults

import (
	"context"
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/rebasejobs/rebase/internal/test/child"
)

// victim draws a process, nil if the slot is empty just now.
func (a *Adversary) victim(r *rand.Rand) *child.Process {
	return a.Fleet.in(a.Fleet.slots[r.IntN(len(a.Fleet.slots))])
}

func (a *Adversary) kill(_ context.Context, r *rand.Rand) (string, error) {
	p := a.victim(r)
	if p == nil {
		return "", nil
	}
	if err := p.Signal(syscall.SIGKILL); err != nil {
		return "", err
	}
	<-p.Done
	return p.Name, nil
}

// freeze stops a process for longer than its lease, then resumes it.
func (a *Adversary) freeze(ctx context.Context, r *rand.Rand) (string, error) {
	return a.stop(ctx, r, between(r, a.Lease, 2*a.Lease))
}

// blink stops a process for a time in which it loses nothing.
func (a *Adversary) blink(ctx context.Context, r *rand.Rand) (string, error) {
	return a.stop(ctx, r, between(r, 50*time.Millisecond, a.Lease/2))
}

func (a *Adversary) stop(ctx context.Context, r *rand.Rand, d time.Duration) (string, error) {
	p := a.victim(r)
	if p == nil {
		return "", nil
	}
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return "", err
	}
	await(ctx, d)
	return p.Name, p.Signal(syscall.SIGCONT)
}

// term sends SIGTERM to a process, as a deploy does. Its successor has a higher Version.
func (a *Adversary) term(ctx context.Context, r *rand.Rand) (string, error) {
	p := a.victim(r)
	if p == nil {
		return "", nil
	}
	if err := p.Listens(ctx); err != nil {
		return "", err
	}
	a.Fleet.beginDeploy()
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return "", err
	}
	select {
	case <-p.Done:
	case <-time.After(30 * time.Second): // the checker sees how long it took
	}
	return p.Name, nil
}
