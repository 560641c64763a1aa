//go:build unix

// Package record keeps what happened in a run: the notes of each process, and the audit of
// every job's row. The rules trust these two instead of the queue.
//
// A process writes its notes to a file of its own, with one line for each note. It writes the line
// before the noted event can have any effect (a handler's begin) or after the event is certain (a
// commit's reply). Each line is one write to a file opened for appending, so it outlives SIGKILL
// of its process and every restart of the server; only the machine's own end could take it.
//
// All processes share the machine's wall clock, which is also the server's. Each note also has
// the time of the monotonic clock, so that a clock that was set during a run is noticed.
package record

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// The kinds of notes.
const (
	Begin   = "begin"   // a handler has begun
	End     = "end"     // it is about to return What
	Stall   = "stall"   // the process did not get to run between From and At
	Enqueue = "enqueue" // a transaction with job N has ended as What
	Operate = "operate" // an operation of an operator has ended as What
	Fault   = "fault"   // the adversary did What to On, between From and At
	Dud     = "dud"     // the fault What had no victim
	Start   = "start"   // process On was started in slot What
	Exit    = "exit"    // process On has ended, as What
	Probe   = "probe"   // job N was committed at At on a quiet queue
	Empty   = "empty"   // a drain that began at From was over
	Stuck   = "stuck"   // or was not
)

// A Note is a line of the record. The meaning of its fields depends on the kind.
type Note struct {
	Kind    string `json:"k"`
	At      int64  `json:"at"`             // µs by the wall clock
	Mono    int64  `json:"mono"`           // µs since the process began
	From    int64  `json:"from,omitempty"` // µs by the wall clock
	Job     int64  `json:"job,omitempty"`
	Fence   int64  `json:"fence,omitempty"`
	N       int64  `json:"n,omitempty"` // the enqueuer's own number of a job, never used twice
	Run     int    `json:"run,omitempty"`
	Task    string `json:"task,omitempty"`
	Key     string `json:"key,omitempty"`
	What    string `json:"what,omitempty"`
	On      string `json:"on,omitempty"`
	Text    string `json:"text,omitempty"`
	Process string `json:"-"` // from the file's name
}

// A Record is the file of one process.
type Record struct {
	process string
	begun   time.Time
	done    chan struct{} // closed with the file

	mu   sync.Mutex // guards the file
	file *os.File
}

const recordSuffix = ".record"

// Open creates the record of a process in the directory of a run.
func Open(dir, process string) (*Record, error) {
	file, err := os.OpenFile(filepath.Join(dir, process+recordSuffix), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("record: %w", err)
	}
	return &Record{process: process, begun: time.Now(), done: make(chan struct{}), file: file}, nil
}

// Add writes a line. A record with gaps proves nothing, so a failure ends the process.
func (r *Record) Add(n Note) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if n.At == 0 {
		n.At = now.UnixMicro()
	}
	n.Mono = now.Sub(r.begun).Microseconds()
	line, err := json.Marshal(n)
	if err == nil {
		_, err = r.file.Write(append(line, '\n'))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "torture: the record can't be written:", err)
		os.Exit(5)
	}
}

// Close closes the file, and ends WatchStalls.
func (r *Record) Close() error {
	close(r.done)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.file.Close()
}

// Read reads the files of all processes of a run, in the order of time.
func Read(dir string) ([]Note, error) { return (&Reader{Dir: dir}).Read() }

// A Reader reads the record of a run that is still under way. It decodes each line only once.
type Reader struct {
	Dir string

	read  map[string]extent // by the name of the file
	notes []Note
}

// An extent is the part of a file that has been read.
type extent struct{ bytes, lines int64 }

// Read returns all notes so far, in the order of time. They are valid until the next call.
func (r *Reader) Read() ([]Note, error) {
	files, err := filepath.Glob(filepath.Join(r.Dir, "*"+recordSuffix))
	if err != nil {
		return nil, err
	}
	if r.read == nil {
		r.read = map[string]extent{}
	}
	for _, name := range files {
		if err := r.readFile(name); err != nil {
			return nil, err
		}
	}
	slices.SortStableFunc(r.notes, func(a, b Note) int { return int(a.At - b.At) })
	return r.notes, nil
}

// readFile ignores a last line without its end. SIGKILL can end a write between two pages, and Add has then not returned.
func (r *Reader) readFile(name string) error {
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.Seek(r.read[name].bytes, io.SeekStart); err != nil {
		return err
	}
	text, err := io.ReadAll(file)
	if err != nil {
		return err
	}
	process := strings.TrimSuffix(filepath.Base(name), recordSuffix)
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) {
		read := r.read[name]
		n := Note{Process: process}
		if err := json.Unmarshal(line, &n); err != nil {
			return fmt.Errorf("record %s: line %d: %w", name, read.lines+1, err)
		}
		r.notes = append(r.notes, n)
		r.read[name] = extent{bytes: read.bytes + int64(len(line)), lines: read.lines + 1}
	}
	return nil
}

// WatchStalls notes when this process did not get to run: by SIGSTOP, or because the
// machine had other things to do. It ends with the record.
func (r *Record) WatchStalls(patience time.Duration) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for last := time.Now(); ; last = time.Now() {
		select {
		case <-r.done:
			return
		case <-tick.C:
		}
		if now := time.Now(); now.Sub(last) > patience {
			r.Add(Note{Kind: Stall, From: last.UnixMicro(), At: now.UnixMicro()})
		}
	}
}
