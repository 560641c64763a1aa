package relay

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"
)

// logLines is the size of a log's buffer. A worker can log 8,000 lines in one burst, after a round of results. A full
// buffer needs 15 to 30 MB, depending on the length of the errors.
const logLines = 30_000

// reservedLines are further places for warnings and errors. Without them, lines that the logger will discard because of
// their level could displace the report of a dead letter.
const reservedLines = 10_000

// A Log is a logger whose calls never wait for the user's handler.
type Log struct {
	*slog.Logger
	lines   *Buffer[line]
	flushed *atomic.Bool
}

// NewLog returns a log that writes to the logger. about are the attributes of its warning of dropped lines.
func NewLog(to *slog.Logger, about ...any) Log {
	flushed := new(atomic.Bool)
	write := func(l line) {
		// A panic of the user's handler ends the process, as in any call of a logger. The exception is a line that is late
		// only because of the buffer: t.Log panics after the end of its test.
		defer func() {
			if flushed.Load() {
				_ = recover()
			}
		}()
		l.write()
	}
	lines := &Buffer[line]{Size: logLines, Reserve: reservedLines, Deliver: write, Dropped: func(n int) {
		warning := slog.NewRecord(time.Now(), slog.LevelWarn, "rebase: log lines were dropped because the logger is too slow", 0)
		warning.Add("count", n)
		warning.Add(about...)
		write(line{context.Background(), to.Handler(), warning})
	}}
	return Log{Logger: slog.New(handler{to.Handler(), lines}), lines: lines, flushed: flushed}
}

// Flush waits until all lines are written, for at most d. Call it at the end of a run.
func (l Log) Flush(d time.Duration) {
	l.lines.Flush(d)
	l.flushed.Store(true)
}

// FlushWhileMoving is Buffer.FlushWhileMoving for the lines.
func (l Log) FlushWhileMoving(stall time.Duration, stop <-chan struct{}) {
	l.lines.FlushWhileMoving(stall, stop)
}

// A line is a call of the user's handler.
type line struct {
	ctx    context.Context
	to     slog.Handler
	record slog.Record
}

func (l line) write() {
	if l.to.Enabled(l.ctx, l.record.Level) {
		_ = l.to.Handle(l.ctx, l.record) // slog.Logger also ignores this error
	}
}

// A handler puts lines into the buffer.
type handler struct {
	to    slog.Handler
	lines *Buffer[line]
}

// Enabled accepts each level, because the user's Enabled can wait for the same lock as Handle.
func (handler) Enabled(context.Context, slog.Level) bool { return true }

// Handle keeps the values of ctx, such as its span. The context itself may end before the line is written.
func (h handler) Handle(ctx context.Context, r slog.Record) error {
	l := line{context.WithoutCancel(ctx), h.to, r.Clone()}
	if r.Level >= slog.LevelWarn {
		h.lines.AddUrgent(l)
	} else {
		h.lines.Add(l)
	}
	return nil
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.to.WithAttrs(attrs), h.lines}
}

func (h handler) WithGroup(name string) slog.Handler { return handler{h.to.WithGroup(name), h.lines} }
