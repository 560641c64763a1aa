package journal

import (
	"reflect"
	"runtime"
)

// A step or a wait can run on the handler's goroutine or on one that the handler has started. Only the former has a
// frame of RunHandler. The frame is recognised by its address, because the text of a stack depends on the names in the
// user's program and on GODEBUG.

// RunHandler calls a handler, and thereby marks the calling goroutine as the handler's.
//
//go:noinline
func RunHandler(handler func() error) error { return handler() }

// onHandlersGoroutine reports whether the caller runs inside RunHandler.
func onHandlersGoroutine() bool {
	entry := reflect.ValueOf(RunHandler).Pointer()
	frames := runtime.CallersFrames(callers())
	for {
		frame, more := frames.Next()
		if frame.Entry == entry {
			return true
		}
		if !more {
			return false
		}
	}
}

// callers returns the whole stack of the calling goroutine.
func callers() []uintptr {
	for size := 64; ; size *= 2 {
		stack := make([]uintptr, size)
		if n := runtime.Callers(0, stack); n < size {
			return stack[:n]
		}
	}
}
