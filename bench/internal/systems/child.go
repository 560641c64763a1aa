package systems

// A worker in its own process, and the connection to it. All children use the same protocol, in any language. Each line on
// standard input is a command in JSON. The child replies with a line that contains the command's id. It also writes lines
// {"handled": n} with the number of handlers that have run since the last such line. It collects them for 2 ms, so that
// they cost the worker little.
//
// A child ends when its input ends, so no child runs longer than this process.

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"time"
)

// A Child is a process that runs workers of a system.
type Child struct {
	cmd *exec.Cmd
	in  io.WriteCloser

	mu      sync.Mutex
	last    int
	answers map[int]chan answer // by id; guarded by mu
	h       Handler             // guarded by mu
	gone    error               // why no more replies will arrive; guarded by mu
}

// A childLine is a line from the child: a reply, or a number of handlers that have run.
type childLine struct {
	ID      int    `json:"id"`
	Error   string `json:"error,omitempty"`
	Handled int    `json:"handled,omitempty"`
	// Mallocs is the number of allocations of a Go child between the commands work and stop.
	Mallocs uint64 `json:"mallocs,omitempty"`
	// Sent is the number of transactions of a Go child that counts them.
	Sent int64 `json:"sent,omitempty"`
	// Waits contains the times until the start that a Go child has recorded for a service.
	Waits []time.Duration `json:"waits,omitempty"`
}

type answer struct {
	line childLine
	err  error
}

func startChild(cmd *exec.Cmd) (*Child, error) {
	c := &Child{cmd: cmd, answers: map[int]chan answer{}}
	cmd.Stderr = os.Stderr
	var err error
	if c.in, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go c.listen(out)
	return c, nil
}

// StartChild starts a process that runs workers of the system.
func (s *System) StartChild(ctx context.Context, url string) (*Child, error) {
	if s.Node != "" {
		return startNode(ctx, s.Node, url)
	}
	if s.Program != "" {
		return startChild(exec.CommandContext(ctx, s.Program, peerArg, s.Name, url))
	}
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return startChild(exec.CommandContext(ctx, program, peerArg, s.Name, url))
}

// longestLine is the maximum length of a line from the child, in bytes.
const longestLine = 64 << 20

func (c *Child) listen(out io.Reader) {
	var err error
	lines := bufio.NewScanner(out)
	lines.Buffer(nil, longestLine)
	for lines.Scan() {
		var l childLine
		if err = json.Unmarshal(lines.Bytes(), &l); err != nil {
			err = fmt.Errorf("unexpected line from the child: %q: %w", lines.Text(), err)
			break
		}
		c.heard(l)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gone = errors.Join(errors.New("the child has ended"), err, lines.Err())
	for _, a := range c.answers {
		a <- answer{err: c.gone}
	}
	clear(c.answers)
}

func (c *Child) heard(l childLine) {
	c.mu.Lock()
	h, waiting := c.h, c.answers[l.ID]
	if l.ID > 0 {
		delete(c.answers, l.ID)
	}
	c.mu.Unlock()
	for range l.Handled {
		h(0)
	}
	switch {
	case waiting == nil:
	case l.Error != "":
		waiting <- answer{err: errors.New(l.Error)}
	default:
		waiting <- answer{line: l}
	}
}

// do sends a command and waits for the reply.
func (c *Child) do(ctx context.Context, command map[string]any) (childLine, error) {
	waiting := make(chan answer, 1)
	c.mu.Lock()
	if c.gone != nil {
		c.mu.Unlock()
		return childLine{}, c.gone
	}
	c.last++
	command["id"] = c.last
	c.answers[c.last] = waiting
	c.mu.Unlock()
	line, err := json.Marshal(command)
	if err != nil {
		return childLine{}, err
	}
	if _, err := c.in.Write(append(line, '\n')); err != nil {
		return childLine{}, err
	}
	select {
	case a := <-waiting:
		return a.line, a.err
	case <-ctx.Done():
		return childLine{}, context.Cause(ctx)
	}
}

// Work starts w.Workers workers, or one if it is zero. The handlers run in the child. Work calls h with 0 for each of them.
func (c *Child) Work(ctx context.Context, w Worker, h Handler) error {
	c.setHandler(h)
	_, err := c.do(ctx, map[string]any{
		"cmd": "work", "slots": w.Slots, "workers": max(w.Workers, 1), "idle": w.Idle, "hang_after": w.HangAfter,
		"size": w.calls.Size, "millis": w.calls.Take.Milliseconds(),
	})
	return err
}

func (c *Child) setHandler(h Handler) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.h = h
}

// Stop ends the workers. It returns the number of their allocations, or 0 if the child does not count them.
func (c *Child) Stop() (mallocs uint64, err error) {
	l, err := c.do(context.Background(), map[string]any{"cmd": "stop"})
	return l.Mallocs, err
}

// PID returns the id of the process.
func (c *Child) PID() int { return c.cmd.Process.Pid }

// Sent returns the number of transactions that the child has sent. It counts them if its address is from Counted.
func (c *Child) Sent(ctx context.Context) (int64, error) {
	l, err := c.do(ctx, map[string]any{"cmd": "sent"})
	return l.Sent, err
}

// Close ends the process.
func (c *Child) Close() {
	_, _ = c.do(context.Background(), map[string]any{"cmd": "close"}) // the child ends in any case
	_ = c.in.Close()
	_ = c.cmd.Wait()
}

// Kill ends the process with SIGKILL.
func (c *Child) Kill() {
	_ = c.cmd.Process.Kill() // it fails only if the process has ended
	_ = c.cmd.Wait()
}

// A Crew is a client with a worker in each of its children.
type Crew struct {
	Client
	Children []*Child
}

// Work starts the workers of all children.
func (c Crew) Work(ctx context.Context, w Worker, h Handler) (func() error, error) {
	if err := c.each(func(child *Child) error { return child.Work(ctx, w, h) }); err != nil {
		return nil, err
	}
	return func() error {
		return c.each(func(child *Child) error { _, err := child.Stop(); return err })
	}, nil
}

// each calls f for all children at the same time.
func (c Crew) each(f func(*Child) error) error {
	errs := make([]error, len(c.Children))
	var all sync.WaitGroup
	for i, child := range c.Children {
		all.Go(func() { errs[i] = f(child) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// RunChild runs the part of a child if args are the arguments of a child, and reports whether they are.
func RunChild(ctx context.Context, args []string) (bool, error) {
	switch {
	case len(args) != 3:
		return false, nil
	case args[0] == enqueuerArg:
		return true, enqueueOnDemand(ctx, args[1], args[2])
	case args[0] == peerArg:
		return true, servePeer(ctx, args[1], args[2], os.Stdin, os.Stdout)
	}
	return false, nil
}
