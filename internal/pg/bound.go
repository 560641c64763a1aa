package pg

import (
	"slices"
	"time"
)

// A Bound is the maximum number of rows in a round. A round that takes too long sets it to half of that round's size.
// Later rounds that finish early raise it. Zero means no limit.
type Bound int

// Of returns how many of n rows the next round may have.
func (b Bound) Of(n int) int {
	if b == 0 {
		return n
	}
	return min(n, int(b))
}

// Shrink lowers the bound after a round of n rows that took too long or was rejected.
func (b *Bound) Shrink(n int) { *b = Bound(max(n/2, 1)) }

// Grow raises the bound after a round of n rows that succeeded, unless n was far below it. Above most, it removes the
// bound.
func (b *Bound) Grow(n int, took, limit time.Duration, most int) {
	switch {
	case *b == 0 || n < int(*b)/2:
		return
	case took < limit/4:
		*b *= 2
	case took < limit/2:
		*b += *b/4 + 1
	}
	if int(*b) > most {
		*b = 0
	}
}

// Parts are the rows of a statement that changes many. A part that the database rejects is halved until the
// rejected row is alone. The second half is next, because rejected rows are mostly old: so the other rows are written
// first.
type Parts[T any] [][]T

// InParts calls send with the rows, or with parts of them if the database rejects some. It calls rejected for each row
// that is rejected alone. It returns the first other error.
func InParts[T any](rows []T, send func([]T) error, rejected func(T, error)) error {
	if len(rows) == 0 {
		return nil
	}
	for parts := (Parts[T]{rows}); len(parts) > 0; {
		err := send(parts[0])
		if err == nil {
			parts.Done()
		} else if !IsRejected(err) {
			return err
		} else if one, alone := parts.Rejected(); alone {
			rejected(one, err)
		}
	}
	return nil
}

// Done removes the first part, which was written.
func (p *Parts[T]) Done() { *p = (*p)[1:] }

// Rejected halves the first part, which was rejected. If it has a single row, Rejected removes and returns it.
func (p *Parts[T]) Rejected() (one T, alone bool) {
	list := (*p)[0]
	if n := len(list) / 2; n > 0 {
		(*p)[0] = list[n:]
		*p = slices.Insert(*p, 1, list[:n:n])
		return one, false
	}
	p.Done()
	return list[0], true
}
