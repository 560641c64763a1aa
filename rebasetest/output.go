package rebasetest

import (
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/store/follow"
)

// Output returns the text that the job with the id has written with Job.Output, in all its runs in the transaction. If the
// transaction sees no such job, Output fails the test.
func Output(t TB, tx pgx.Tx, id int64) string {
	t.Helper()
	in, _ := tx.(inQueue)
	db := own(tx)
	var text strings.Builder
	for cursor := (follow.Cursor{Job: id}); ; {
		pages, err := follow.Read(in.pool.ReadWith(t.Context(), reader(db)), in.pool, cursor)
		if err != nil {
			t.Fatalf("rebasetest: read the output of job %d: %v%s", id, err, whichQueue(t, tx, db.Schema))
		}
		if !pages[0].Exists {
			t.Fatalf("rebasetest: this transaction sees no job %d%s", id, whichQueue(t, tx, db.Schema))
		}
		for _, p := range pages[0].Pieces {
			text.WriteString(p.Text)
			cursor.N = p.N
		}
		if !pages[0].More {
			return text.String()
		}
	}
}
