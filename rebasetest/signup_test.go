package rebasetest_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// The test in the package's documentation, word for word, with the service that it tests.

type Welcome struct{ Email string }

const (
	SendWelcome rebase.Task[Welcome] = "send-welcome"
	SendInvoice rebase.Task[int]     = "send-invoice"
)

// DB contains the methods that the service needs. *pgxpool.Pool and pgx.Tx implement it.
type DB interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

type Mailer struct{ Err error }

func (m *Mailer) Send(context.Context, string) error { return m.Err }

func SignUp(ctx context.Context, db DB, queue *rebase.Queue, email string) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		_, err := SendWelcome.EnqueueTx(ctx, queue, tx, Welcome{email}, nil)
		return err
	})
}

func RegisterMail(w *rebase.Worker, db DB, mailer *Mailer) {
	SendWelcome.Handle(w, func(ctx context.Context, job *rebase.Job, p Welcome) error {
		if err := mailer.Send(ctx, p.Email); err != nil {
			return err
		}
		return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
	}, nil)
}

func TestDocumentedTestRuns(t *testing.T) {
	pgtest.InCheck(t)
	pool, mailer := pgtest.New(t), Mailer{}
	queue := rebase.New(pool, nil)
	testSignUpSendsAWelcome(t, pool, queue, &mailer)
}

func testSignUpSendsAWelcome(t *testing.T, pool *pgxpool.Pool, queue *rebase.Queue, mailer *Mailer) {
	// The code under test.
	require.NoError(t, SignUp(t.Context(), pool, queue, "ada@example.org"))

	// The job that it has enqueued.
	job := rebasetest.RequireEnqueued(t, pool, SendWelcome, func(w Welcome) bool {
		return w.Email == "ada@example.org"
	})
	require.Equal(t, 3, job.MaxAttempts)
	rebasetest.RequireNotEnqueued(t, pool, SendInvoice)

	// The job's handler, which opens its own transactions.
	worker := rebase.NewWorker(queue, nil)
	RegisterMail(worker, pool, mailer)

	mailer.Err = errors.New("greylisted")
	result := rebasetest.WorkOne(t, pool, worker, SendWelcome)
	require.Equal(t, rebase.EventFailed, result.Outcome)
	require.Equal(t, rebase.StatusPending, result.Job.Status)

	mailer.Err = nil
	result = rebasetest.WorkJob(t, pool, worker, result.Job) // runs immediately, although it is not due
	require.Equal(t, rebase.EventSucceeded, result.Outcome)
}

func TestDocumentationShowsTheTestThatRuns(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("signup_test.go")
	require.NoError(t, err)
	_, rest, found := strings.Cut(string(source), "mailer *Mailer) {\n\t// The code")
	require.True(t, found)
	body, _, found := strings.Cut("\t// The code"+rest, "\n}\n")
	require.True(t, found)
	doc, err := os.ReadFile("doc.go")
	require.NoError(t, err)
	shown := strings.ReplaceAll(string(doc), "//\n", "//\t\n")
	for line := range strings.Lines(body) {
		require.Contains(t, shown, "//\t"+line)
	}
}
