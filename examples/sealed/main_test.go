package main

// The keys are a global variable, so these tests are not parallel.

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/json"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

var (
	ada     = Letter{"Ada", "12 St James's Square"}
	secrets = map[string][]byte{"2026": newKey(), "eu:2027": newKey()}
)

// plainLetter is PrintLetter as the code before the first deploy declares it.
const plainLetter = rebase.Task[Letter](PrintLetter)

func TestTheHandlerReadsTheLettersOfAllDeploys(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out bytes.Buffer
	require.NoError(t, run(ctx, pgtest.URL(t, pgtest.New(t)), &out, pgtest.Logger(t)))
	require.Regexp(t, `^stored: {"Name": "Alan".*\nstored: "sealed:2026:.*\nstored: "sealed:2027:.*\n`, out.String())
	require.Contains(t, out.String(), "read: a letter to Alan, Wilmslow\n")
	require.Contains(t, out.String(), "read: a letter to Ada, 12 St James's Square\n")
	require.Contains(t, out.String(), "read: a letter to Grace, Arlington\n")
}

// A service has a worker with the plain type and one with the sealed type, as it has during a deploy.
type service struct {
	tx            pgx.Tx
	queue         *rebase.Queue
	plain, sealed *rebase.Worker
	printed       []Letter
}

func newService(t *testing.T) *service {
	pool := pgtest.New(t)
	tx, err := pool.Begin(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, tx.Rollback(context.Background())) })
	s := &service{tx: tx, queue: rebase.New(pool, &rebase.Options{Logger: pgtest.Logger(t)})}
	s.plain = rebase.NewWorker(s.queue, nil)
	s.sealed = rebase.NewWorker(s.queue, nil)
	printLetter := func(_ context.Context, _ *rebase.Job, l Letter) error {
		s.printed = append(s.printed, l)
		return nil
	}
	plainLetter.Handle(s.plain, printLetter, nil)
	PrintLetter.Handle(s.sealed, func(ctx context.Context, job *rebase.Job, l Sealed[Letter]) error {
		return printLetter(ctx, job, l.Value)
	}, nil)
	return s
}

func (s *service) enqueue(t *testing.T, payload any) {
	_, err := s.queue.EnqueueTx(t.Context(), s.tx, string(PrintLetter), payload, nil)
	require.NoError(t, err)
}

func TestAPlainJobRunsOnlyWithReadPlain(t *testing.T) {
	s := newService(t)
	s.enqueue(t, ada)
	keys = Keys{Current: "2026", ByName: secrets}
	result := rebasetest.WorkOne(t, s.tx, s.sealed, PrintLetter)
	require.ErrorContains(t, result.Err, "notSealedError")
	require.ErrorIs(t, result.Err, notSealedError{})
	keys.ReadPlain = true
	require.NoError(t, rebasetest.WorkJob(t, s.tx, s.sealed, result.Job).Err)
	require.Equal(t, []Letter{ada}, s.printed)
}

func TestAnOldWorkerLeavesASealedJobToANewOne(t *testing.T) {
	s := newService(t)
	keys = Keys{Current: "2026", ByName: secrets}
	s.enqueue(t, Sealed[Letter]{ada})
	result := rebasetest.WorkOne(t, s.tx, s.plain, plainLetter)
	require.Equal(t, rebase.EventFailed, result.Outcome)
	require.Empty(t, s.printed, "the handler must not run with empty values")
	require.NoError(t, rebasetest.WorkJob(t, s.tx, s.sealed, result.Job).Err)
	require.Equal(t, []Letter{ada}, s.printed)
}

// This is the first deploy on the way in, and on the way out.
func TestWithWritePlainOldWorkersReadNewJobsAndSealedJobsStillRun(t *testing.T) {
	s := newService(t)
	keys = Keys{Current: "2026", ByName: secrets}
	s.enqueue(t, Sealed[Letter]{ada})
	keys = Keys{ByName: secrets, ReadPlain: true, WritePlain: true}
	s.enqueue(t, Sealed[Letter]{ada})
	require.NoError(t, rebasetest.WorkOne(t, s.tx, s.sealed, PrintLetter).Err)
	require.NoError(t, rebasetest.WorkOne(t, s.tx, s.plain, plainLetter).Err)
	require.Equal(t, []Letter{ada, ada}, s.printed)
}

func TestAValueInTheEarlierObjectFormIsOpened(t *testing.T) {
	block, err := aes.NewCipher(secrets["2026"])
	require.NoError(t, err)
	gcm, err := cipher.NewGCM(block)
	require.NoError(t, err)
	nonce := newKey()[:gcm.NonceSize()]
	data := gcm.Seal(nonce, nonce, []byte(`{"Name": "Ada", "Street": "12 St James's Square"}`), []byte("2026"))
	s := newService(t)
	s.enqueue(t, map[string]any{"key": "2026", "data": data})
	keys = Keys{ByName: secrets, ReadPlain: true}
	require.NoError(t, rebasetest.WorkOne(t, s.tx, s.sealed, PrintLetter).Err)
	require.Equal(t, []Letter{ada}, s.printed)
}

func TestAValueThatCannotBeOpenedIsNeverTakenAsPlain(t *testing.T) {
	keys = Keys{ByName: secrets, ReadPlain: true}
	for raw, want := range map[string]string{
		`"sealed:2025:AAAA"`:              `the key "2025" is unknown`,
		`{"key": "2025", "data": "AAAA"}`: `the key "2025" is unknown`,
		`"sealed:2026:AAAA"`:              "authentication failed",
		`"sealed:2026:?"`:                 "damaged",
		`"sealed:2026"`:                   "damaged",
		`{"key": "2026", "data": 1}`:      "damaged",
	} {
		require.ErrorContains(t, json.Unmarshal([]byte(raw), new(Sealed[any])), want, raw)
	}
	require.ErrorAs(t, json.Unmarshal([]byte(`"sealed:2026:?"`), new(Sealed[any])), new(base64.CorruptInputError))
}

func TestWithoutAKeyNothingIsStoredAsPlain(t *testing.T) {
	keys = Keys{}
	_, err := json.Marshal(Sealed[Letter]{ada})
	require.ErrorContains(t, err, `the key "" is unknown`)
}

func TestNoStoredValueOfAJobIsReadable(t *testing.T) {
	const corrected rebase.Signal[Sealed[Letter]] = "corrected"
	s := newService(t)
	keys = Keys{Current: "eu:2027", ByName: secrets}
	s.enqueue(t, Sealed[Letter]{ada})
	worker := rebase.NewWorker(s.queue, nil)
	PrintLetter.Handle(worker, func(ctx context.Context, job *rebase.Job, l Sealed[Letter]) error {
		stored, err := rebase.Step(ctx, job, "look up", func(context.Context) (Sealed[Letter], error) { return l, nil })
		require.NoError(t, err)
		require.NoError(t, job.Save(ctx, stored))
		received, _, err := corrected.Await(ctx, job, 0)
		if err != nil {
			return err
		}
		require.Equal(t, []Letter{ada, ada}, []Letter{stored.Value, received.Value})
		return job.SetResult(received)
	}, nil)
	requireSealed := func() {
		var rows string
		require.NoError(t, s.tx.QueryRow(t.Context(), `
			select concat((select array_agg(j) from rebase.jobs j), (select array_agg(d) from rebase.details d), (select array_agg(s) from rebase.steps s))`).Scan(&rows))
		require.Contains(t, rows, "sealed:eu:2027:")
		require.NotContains(t, rows, "St James") // base64 has no spaces, so ciphertext cannot match
	}
	job := rebasetest.WorkOne(t, s.tx, worker, PrintLetter).Job
	require.NoError(t, corrected.SendTx(t.Context(), s.queue, s.tx, job.ID, Sealed[Letter]{ada}))
	requireSealed()
	require.Equal(t, rebase.EventSucceeded, rebasetest.WorkOne(t, s.tx, worker, PrintLetter).Outcome)
	requireSealed()
}
