package main

// A mock of a model, so that the example needs no account. Two words of a question cause trouble: with "fail", the first
// call breaks off in the middle of the answer, and with "hang", the answer never ends.

import (
	"context"
	"errors"
	"io"
	"regexp"
	"strings"
	"sync"
	"time"
)

const (
	mockOutline = "Repeat the question, and then explain this page."
	mockMiddle  = "\n\nA job writes these words to its output, and this page follows that output."
	mockEnd     = " The job does not depend on the page, so you can reload it, or open it in a second tab."
)

var (
	fails = regexp.MustCompile(`(?i)\bfail\b`)
	hangs = regexp.MustCompile(`(?i)\bhang\b`)
)

type mock struct {
	pause  time.Duration // before each word
	broken sync.Map      // the questions whose latest call has failed
}

func (m *mock) reply(ctx context.Context, prompt string, w io.Writer) error {
	question, ok := strings.CutPrefix(prompt, mockOutline+"\nAnswer: ")
	if !ok {
		m.write(ctx, w, mockOutline)
		return nil
	}
	m.write(ctx, w, "You asked: "+question+mockMiddle)
	if _, repeated := m.broken.LoadAndDelete(question); fails.MatchString(question) && !repeated {
		m.broken.Store(question, true)
		return errors.New("model: connection reset")
	}
	m.write(ctx, w, mockEnd)
	if hangs.MatchString(question) {
		<-ctx.Done()
	}
	return nil
}

// write writes a text word by word. Like some real clients, it reports no error if ctx ends.
func (m *mock) write(ctx context.Context, w io.Writer, text string) {
	for word := range strings.SplitAfterSeq(text, " ") {
		select {
		case <-time.After(m.pause):
			_, _ = io.WriteString(w, word)
		case <-ctx.Done():
			return
		}
	}
}
