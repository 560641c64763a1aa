// Package systems contains the systems that the benchmark compares: job queues, and loops that only send a queue's
// statements. Each System opens a Client, which is the system on a database. Each system implements Client in its own file,
// and the benchmark uses nothing else of the system.
//
// The jobs are the same for all systems: the payload is a small JSON object, which the system decodes in its own way before
// it calls the handler.
//
// Workers run in this process or in a Child, which is this program again, Node.js or the program for DBOS. Therefore main
// must call RunChild first.
package systems

import (
	"context"
	crand "crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
)

// args is the payload of every job.
type args struct {
	Sent int64  `json:"sent"`           // the time of the enqueue, in Unix nanoseconds; 0 if it is not needed
	Data string `json:"data,omitempty"` // ballast
}

// Kind implements River's interface for payloads.
func (args) Kind() string { return "bench" }

// task is the default name of a job's task, kind or type.
const (
	task         = "bench"
	secondTask   = "bench-second"
	unservedTask = "bench-unserved"
)

// A Handler receives the field Sent of the payload.
type Handler func(sent int64)

// A Client is a system on a database.
type Client interface {
	// Migrate creates the system's tables.
	Migrate(ctx context.Context) error
	// Tables returns the tables to empty and vacuum before a measurement.
	Tables() []string
	// Unfinished returns a query that reports whether there is an unfinished job.
	Unfinished() string
	// Insert enqueues jobs with the system's fastest call.
	Insert(ctx context.Context, b Batch) error
	// Enqueue enqueues one job, and commits it.
	Enqueue(ctx context.Context, sent int64) error
	// Work starts a worker. stop returns when the worker has ended.
	Work(ctx context.Context, w Worker, h Handler) (stop func() error, err error)
	// Close closes the connections for enqueues. Workers must have ended.
	Close()
}

// A Batch describes the jobs of a bulk insert.
type Batch struct {
	N        int  // number of jobs
	Keys     bool // each job has a unique key
	Unserved bool // the jobs belong to a task (or queue) that no worker serves
	Bytes    int  // average size of the payload's ballast; 0 for none
}

// ballast returns a text for the payload. It is random, because the server would compress a regular text. Its length is
// between half and one and a half times the average.
func (b Batch) ballast() string {
	if b.Bytes == 0 {
		return ""
	}
	raw := make([]byte, (b.Bytes/2+rand.IntN(b.Bytes+1))*3/4)
	_, _ = crand.Read(raw) // never fails
	return base64.StdEncoding.EncodeToString(raw)
}

// A Worker contains the options of a worker.
type Worker struct {
	Slots   int  // the number of jobs that run at the same time; for loops, the number of jobs in a claim
	Second  bool // also serve the second task
	Workers int  // the number of workers, for children
	Idle    bool // there are no jobs: use few connections and the system's default poll intervals

	HangAfter int // in a child in Go, the handlers after this number never return; 0 if all return

	calls Calls // of pg-boss; if zero, it has one call at a time, with as many jobs as it has slots
}

// idleConns is the size of an idle worker's pool.
const idleConns = 3

// A Seconder can enqueue a job of a second task, which a worker can serve in addition to the first. If a system runs all
// tasks of a queue in one order, the second task is in a second queue, as a user would do.
type Seconder interface {
	EnqueueSecond(ctx context.Context, sent int64) error
}

// A Retainer can insert n finished jobs. Systems that delete finished jobs do not implement it.
type Retainer interface {
	Retain(ctx context.Context, n int) error
}

// ErrUnsupported reports that a system lacks a feature. The measurement is skipped with a message.
var ErrUnsupported = errors.New("not supported by this system")

// A System can be selected on the command line.
type System struct {
	Name  string
	Slots int    // best concurrency with fast handlers; 0 if it cannot be chosen
	About string // version and settings
	Node  string // the name in node/peer.mjs, if the workers run there
	// Candidates contains the concurrencies that a drain tries, if Slots is not always the best.
	Candidates []int
	// Program is the executable of the system's children. If empty, this program.
	Program string
	// Open connects to the database. conns is the number of connections for enqueues and steps.
	Open func(ctx context.Context, url string, conns int) (Client, error)
}

// All contains all systems, in the order of the tables.
var All = []*System{
	Rebase, River, RiverDefaults, gueSystem, graphileSystem, pgbossSystem, DBOS, DBOSDirect,
	Ceiling, NoFloors, Bare, BareDelete, PlainInsert, PlainNotify,
}

var (
	// Queues contains the queues whose handlers run in this process.
	Queues = []*System{Rebase, River, gueSystem}
	// BulkQueues contains all queues that can be drained.
	BulkQueues = append(Queues[:3:3], nodeQueues...)
	// InLoops contains the systems that have loops, which send statements, instead of workers.
	InLoops = []*System{Ceiling, NoFloors, Bare, BareDelete}
)

// Names returns the names of all systems.
func Names() []string {
	names := make([]string, len(All))
	for i, s := range All {
		names[i] = s.Name
	}
	return names
}

// Named returns the system with the name.
func Named(name string) (*System, error) {
	for _, s := range All {
		if s.Name == name {
			return s, nil
		}
	}
	return nil, fmt.Errorf("unknown system %q", name)
}
