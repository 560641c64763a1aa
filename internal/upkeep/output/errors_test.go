package output_test

// Guarantee 21: what happens to text and results after a statement has not stored its pieces.

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// beforeEachPiece runs the statements before the insert of each piece. They can use the sequence tries.
func beforeEachPiece(r *harness.Rig, statements string) {
	r.Exec(`create sequence tries;
		create function before_piece() returns trigger language plpgsql as $$ begin ` + statements + ` return new; end $$;
		create trigger before_piece before insert on rebase.output for each row execute function before_piece()`)
}

func TestOutputContinuesAfterARejection(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for code, want := range map[string]struct {
		text    string
		dropped int64
	}{
		"check_violation":    {"second, last", int64(len("first, "))},
		"lock_not_available": {"first, second, last", 0},
	} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			keepEnds(r)
			beforeEachPiece(r, `if nextval('public.tries') = 1 then raise `+code+`; end if;`)
			id := r.Enqueue("t", nil)
			rejected, recovered := make(chan struct{}), make(chan struct{})
			w := r.Worker(nil)
			w.Register("t", func(ctx context.Context, job *rebase.Job) error {
				fmt.Fprint(job.Output(ctx), "first, ")
				<-rejected
				fmt.Fprint(job.Output(ctx), "second, ")
				<-recovered
				return writes("last")(ctx, job)
			}, nil)
			r.Start(w)
			r.Logged(1, "WARN", "cannot be stored")
			close(rejected)
			r.Until(func() bool { return len(stored(r, id)) > 0 && bridge.CurrentRun(w).Output.Hurry() }, "the writer has recovered")
			close(recovered)
			r.Ends(id, rebase.StatusSucceeded)
			require.Equal(t, want.text, harness.Ask[string](r, `select text from ends`), "the result waits for its text again")
			require.Equal(t, want.dropped, stored(r, id)[0].Dropped)
		})
	}
}

func TestAResultStopsWaitingForTextThatIsAlwaysPutOff(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	keepEnds(r)
	beforeEachPiece(r, `if not exists (select from public.ends) then return null; end if;`)
	id := r.Enqueue("t", nil)
	r.Handle("t", nil, writes("text"))
	r.Ends(id, rebase.StatusSucceeded)
	r.Until(func() bool { return textOf(stored(r, id)) == "text" }, "the text is stored later")
}

// Until the job has ended, each statement stores only one piece. So the text makes progress, but slowly.
func TestAfterReleaseResultsAResultWaitsForNoFurtherStatement(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	keepEnds(r)
	beforeEachPiece(r, `if exists (select from rebase.output where xmin = pg_current_xact_id()::xid)
		and not exists (select from public.ends) then return null; end if;`)
	id := r.Enqueue("t", nil)
	w := r.Worker(nil)
	w.Register("t", func(ctx context.Context, job *rebase.Job) error {
		bridge.CurrentRun(w).Output.ReleaseResults()
		return writes(largeLog)(ctx, job)
	}, nil)
	r.Start(w)
	r.Ends(id, rebase.StatusSucceeded)
	require.Less(t, harness.Ask[int](r, `select length(text) from ends`), len(largeLog))
}
