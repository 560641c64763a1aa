package output

import (
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A statement has the pieces of several buffers, as the columns of rebase.append_output.
type statement struct {
	parts    []part
	unserved []*Buffer // for which it has no room
	cost     int
	now      time.Time
	later    []int32 // the numbers of the pieces that the database has not stored, from 1
}

type part struct {
	buffer *Buffer
	pieces []piece
}

// newStatement takes pieces from the buffers until their cost reaches room. Floods get only the room that the others
// leave, so that they delay no result and no ordinary log.
func newStatement(buffers []*Buffer, room int, now time.Time) *statement {
	var ordinary, floods []*Buffer
	for _, b := range buffers {
		if b.floods() {
			floods = append(floods, b)
		} else {
			ordinary = append(ordinary, b)
		}
	}
	s := &statement{now: now}
	for _, b := range append(ordinary, floods...) {
		if s.cost >= room {
			s.unserved = append(s.unserved, b)
			continue
		}
		pieces := b.take(room - s.cost)
		for _, p := range pieces {
			s.cost += p.cost()
		}
		s.parts = append(s.parts, part{b, pieces})
	}
	return s
}

// served returns the buffers that have a part.
func (s *statement) served() (buffers []*Buffer) {
	for _, part := range s.parts {
		buffers = append(buffers, part.buffer)
	}
	return buffers
}

const appendSQL = `
select rebase.append_output($1::bigint[], $2::text[], $3::int[], $4::int[], $5::boolean[], $6::bigint[], $7::bigint[], $8::text[], $9::text[])`

func (s *statement) statement() pg.Statement {
	var jobs, ages, skipped []int64
	var runs, nths []int32
	var tasks, steps, texts []string
	var again []bool
	for _, part := range s.parts {
		for _, p := range part.pieces {
			jobs = append(jobs, part.buffer.job)
			tasks = append(tasks, part.buffer.task)
			runs = append(runs, int32(part.buffer.run))
			nths = append(nths, int32(p.nth))
			again = append(again, p.sent)
			ages = append(ages, max(s.now.Sub(p.at), 0).Microseconds())
			skipped = append(skipped, p.skipped)
			steps = append(steps, p.step)
			texts = append(texts, string(p.text))
		}
	}
	return pg.Statement{SQL: appendSQL, Args: []any{jobs, tasks, runs, nths, again, ages, skipped, steps, texts}, Rows: pg.Scan(&s.later)}
}

// confirm forgets the pieces that the statement has stored. The others are the last ones of their parts.
func (s *statement) confirm() {
	end := 0
	for _, part := range s.parts {
		end += len(part.pieces)
		stored := len(part.pieces)
		for len(s.later) > 0 && int(s.later[0]) <= end {
			s.later = s.later[1:]
			stored--
		}
		part.buffer.confirm(stored)
	}
}

func (s *statement) discard() {
	for _, part := range s.parts {
		part.buffer.discard()
	}
}
