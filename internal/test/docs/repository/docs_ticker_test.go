package repository_test

// These tests run the feed reader of docs/guides/from-a-ticker.md.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const (
	Poll  rebase.Task[any]   = "poll-feeds"
	Fetch rebase.Task[int64] = "fetch-feed"
)

type Feeds struct {
	pool   *pgxpool.Pool
	queue  *rebase.Queue
	client *http.Client // with a Timeout below that of the task
	save   func(ctx context.Context, id int64, body io.Reader) error
}

func (f *Feeds) register(worker *rebase.Worker) {
	Poll.Schedule(worker, rebase.Schedule{ID: "poll-feeds", Every: time.Minute}, nil)
	Poll.Handle(worker, f.poll, nil)
	Fetch.Handle(worker, f.fetch, &rebase.TaskOptions{LaneConcurrency: 2, Timeout: time.Minute})
}

const takeDueFeeds = `
with due as (
  select id from feeds where next_check_at <= now()
  order by next_check_at limit 100
  for no key update skip locked
)
update feeds set next_check_at = now() + interval '1 hour'
from due where feeds.id = due.id
returning feeds.id, feeds.host`

func (f *Feeds) poll(ctx context.Context, _ *rebase.Job, _ any) error {
	return pgx.BeginFunc(ctx, f.pool, func(tx pgx.Tx) error {
		rows, _ := tx.Query(ctx, takeDueFeeds) // CollectRows returns the error
		items, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (rebase.Item, error) {
			var id int64
			var host string
			err := row.Scan(&id, &host)
			return Fetch.Item(id, &rebase.EnqueueOptions{IdempotencyKey: fmt.Sprint(id), Lane: host}), err
		})
		if err != nil {
			return err
		}
		_, err = f.queue.EnqueueManyTx(ctx, tx, items)
		return err
	})
}

var errTooManyRequests = errors.New("status 429")

func (f *Feeds) fetch(ctx context.Context, _ *rebase.Job, id int64) error {
	var address string
	err := f.pool.QueryRow(ctx, `select url from feeds where id = $1`, id).Scan(&address)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil // the feed was deleted while its job waited
	}
	if err != nil {
		return err
	}
	var failure string
	switch err := f.download(ctx, id, address); {
	case ctx.Err() != nil:
		return ctx.Err() // for example a shutdown, which is not the feed's fault
	case errors.Is(err, errTooManyRequests):
		return rebase.RateLimited(10*time.Minute, err)
	case err != nil:
		failure = err.Error()
	}
	_, err = f.pool.Exec(ctx, `update feeds set last_error = $2 where id = $1`, id, failure)
	return err
}

func (f *Feeds) download(ctx context.Context, id int64, address string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	resp, err := f.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return f.save(ctx, id, resp.Body)
	case http.StatusTooManyRequests:
		return errTooManyRequests
	}
	return fmt.Errorf("status %d", resp.StatusCode)
}

// A feedReader is the guide's service, with a database of its own.
type feedReader struct {
	*harness.Rig
	worker *rebase.Worker
	saved  atomic.Int64
}

// newFeedReader creates the guide's table, and requires that this file contains all of the guide's Go.
func newFeedReader(t *testing.T) *feedReader {
	t.Helper()
	const guide = "docs/guides/from-a-ticker.md"
	blocks, _ := split(guide, documents(t)[guide])
	require.Len(t, blocks, 4)
	source, err := os.ReadFile("internal/test/docs/repository/docs_ticker_test.go")
	require.NoError(t, err)
	for _, b := range blocks[1:] {
		require.Contains(t, string(source), b.text)
	}

	r := &feedReader{Rig: harness.NewRig(t)}
	r.Exec(blocks[0].text)
	r.worker = r.Worker(nil)
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	feeds := &Feeds{pool: r.Pool, queue: r.Q, client: client, save: func(context.Context, int64, io.Reader) error {
		r.saved.Add(1)
		return nil
	}}
	feeds.register(r.worker)
	r.run() // stores the schedule
	return r
}

// addHost adds due feeds of a new server that always answers with the status. It returns the count of its requests.
func (r *feedReader) addHost(feeds, status int) *atomic.Int64 {
	var requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.WriteHeader(status)
	}))
	r.T.Cleanup(server.Close)
	r.Exec(`insert into feeds (url, host) select $1, $2 from generate_series(1, $3::int)`,
		server.URL, server.Listener.Addr().String(), feeds)
	return &requests
}

// tick polls once, and runs the jobs. A real slot of the schedule can add a poll, which changes no test's result.
func (r *feedReader) tick() {
	r.T.Helper()
	require.NoError(r.T, r.Q.FireSchedule(r.T.Context(), "poll-feeds"))
	r.run()
}

func (r *feedReader) run() {
	r.T.Helper()
	_, err := r.worker.RunOnce(r.T.Context())
	require.NoError(r.T, err)
}

func TestInTheDocumentedFeedReaderAHostThatAnswers429StarvesNoOther(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	r := newFeedReader(t)
	refused := r.addHost(110, http.StatusTooManyRequests) // the oldest rows, and more than a batch
	first, second := r.addHost(3, http.StatusOK), r.addHost(3, http.StatusOK)
	for hour := 1; hour <= 2; hour++ {
		r.tick()
		r.tick()
		require.EqualValues(t, 3*hour, first.Load(), "requests to the first healthy host")
		require.EqualValues(t, 3*hour, second.Load(), "requests to the second healthy host")
		require.EqualValues(t, 6*hour, r.saved.Load())
		require.Equal(t, 110, r.Count("task = 'fetch-feed' and status = 'pending' and attempts = 0"))
		r.Exec(`update feeds set next_check_at = next_check_at - interval '1 hour'`)
	}
	require.Positive(t, refused.Load())
	require.Less(t, refused.Load(), int64(110), "the hold must stop the requests")
}

func TestInTheDocumentedFeedReaderABrokenOrDeletedFeedMakesNoDeadLetter(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	r := newFeedReader(t)
	requests := r.addHost(1, http.StatusInternalServerError)
	const deleted = 4711
	_, err := Fetch.Enqueue(t.Context(), r.Q, deleted, nil)
	require.NoError(t, err)
	r.tick()

	require.EqualValues(t, 1, requests.Load())
	require.Equal(t, 2, r.Count("task = 'fetch-feed' and status = 'succeeded'"))
	var failure string
	require.NoError(t, r.Pool.QueryRow(t.Context(), `select last_error from feeds`).Scan(&failure))
	require.Equal(t, "status 500", failure)
}
