package main

import (
	"context"
	"net/http"
	"sync"
)

// A search is a search service in memory, so that the example needs no server.
type search struct {
	mu    sync.Mutex
	texts map[string]string // by the ids of the documents
}

func newSearch() *search { return &search{texts: map[string]string{}} }

// Bulk applies the changes in their order, and refuses empty documents.
func (s *search) Bulk(_ context.Context, changes []Change) (statuses []int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range changes {
		status := http.StatusOK
		switch {
		case c.Deleted:
			delete(s.texts, c.ID)
		case c.Text == "":
			status = http.StatusBadRequest
		default:
			s.texts[c.ID] = c.Text
		}
		statuses = append(statuses, status)
	}
	return statuses, nil
}

// Len returns the number of documents.
func (s *search) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.texts)
}
