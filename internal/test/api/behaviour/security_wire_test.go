package behaviour_test

// These tests check the promises of SECURITY.md about other clients that can reach the
// database: a notification that isn't ours costs nothing; a row that SQL made wrong stops no
// other, and one that may not be is refused; a caller's session full of decoys changes nothing
// that is done in its transaction (names_test.go has the rest of that); and the password of an
// address never appears in a text.

import (
	"context"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"net"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/wire"
)

// junk returns a payload that isn't ours, and begins with one of the heads.
func junk(heads []string) string {
	b := []byte(heads[mathrand.N(len(heads))])
	for n := mathrand.N(7_996); len(b) < n; {
		b = utf8.AppendRune(b, rune(mathrand.N(0x2fff)+1))
	}
	return string(b) + "~"
}

// Unknown notifications have no effect. Every role with USAGE on the schema can call rebase.wake, but many wake-ups for
// other tasks cause at most one claim in 22 ms.
func TestHostileNotificationsWakeNobody(t *testing.T) {
	trips, _ := flood(t, "~", "c:~", "p:", ":", "tt", "ss", "S:", "T:t", " t:t", "c:-1", "c:99999999999999999999", "p:0", "y:", "y:t ", "m:", "d:", "a:", "\x01")
	require.Less(t, trips, int64(30), "round trips: those of an idle worker and of the one job")
}

// All notifications share one lock, so those of other tasks also make a worker beat.
func TestNotificationsForUnknownTasksCostAtMostOneRoundForEachBeat(t *testing.T) {
	trips, took := flood(t, "t:", "t:t ", "t:t\n", "t:\u202et")
	require.Less(t, trips, 30+int64(took/(20*time.Millisecond)))
}

// flood sends 5,000 notifications that aren't ours, and returns the round trips of a sleeping worker. That worker logs nothing, and receives
// the next one that is: they come in order, so it has taken all of them in by then.
func flood(t *testing.T, heads ...string) (trips int64, took time.Duration) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	sent := &wire.Counter{}
	pool := pgtest.NewWith(t, func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = sent })
	r := harness.NewRigOn(t, pool)
	s := r.Drowsy(&rebase.WorkerOptions{PollInterval: harness.NoPolls}, "t")
	r.Until(s.Asleep, "the worker has stopped polling")
	outside, err := otherschema.NewPool(t.Context(), pgtest.URL(t, pool)) // not traced
	require.NoError(t, err)
	defer outside.Close()
	before, said := sent.Trips.Load(), len(r.Log.Matching(""))
	began := time.Now()
	for range 5 {
		s.SkipHeartbeat() // so the number of round trips does not grow with the time
		payloads := make([]string, 1000)
		for i := range payloads {
			payloads[i] = junk(heads)
		}
		_, err := outside.Exec(t.Context(), `select pg_notify('rebase_jobs', p) from unnest($1::text[]) p`, payloads)
		require.NoError(t, err)
	}
	elsewhere := rebase.New(outside, &rebase.Options{Logger: slog.New(slog.DiscardHandler), Notify: rebase.Always})
	id := harness.One(t)(elsewhere.Enqueue(t.Context(), "t", nil, nil))
	s.Starts(id)
	require.Len(t, r.Log.Matching(""), said)
	return sent.Trips.Load() - before, time.Since(began)
}

// hostileRows are values that a client with SQL can put into a pending row; refused ones name
// the constraint, or the type, that refuses them.
var hostileRows = map[string]string{
	`payload = (repeat('[', 5000) || repeat(']', 5000))::jsonb`:         "",
	`payload = ('[' || repeat('1e1000,', 500) || '1e-1000]')::jsonb`:    "",
	`payload = to_jsonb(repeat('x', 5000000))`:                          "",
	`meta = (repeat('{"a":', 5000) || '1' || repeat('}', 5000))::jsonb`: "",
	`meta = '"text"'`:                         "",
	`meta = '{"a": {"b": [1]}}'`:              "",
	`meta = '[{}]', history = '{}'`:           "",
	`history = '"x"'`:                         "",
	`history = '[[], 1, {"attempt": 1e300}]'`: "",
	`history = '[{"attempt": 99999999999999999999, "ended_at": "never"}]'`:                                      "",
	`history = (select jsonb_agg(jsonb_build_object('error', repeat('x', 100))) from generate_series(1, 5000))`: "",
	`attempts = 2147483647, runs = 2147483647, max_attempts = 2147483647`:                                       "",
	`crashes = 32767, setbacks = 32767`:                                                                         "",
	`fence = -9223372036854775808`:                                                                              "",
	`id = 9223372036854775807`:                                                                                  "",
	`id = -9223372036854775808`:                                                                                 "",
	`updated_at = 'infinity', created_at = '-infinity'`:                                                         "",
	`slot = 'infinity', slot_zone = '../../etc/passwd'`:                                                         "",
	`slot = now(), slot_zone = '/etc/passwd'`:                                                                   "",
	`started_at = '-infinity', locked_until = 'infinity'`:                                                       "",
	`last_error = repeat('x', 1000000), locked_by = repeat('y', 1000000)`:                                       "",
	`idempotency_key = repeat('k', 1000000), key_hash = '\x'`:                                                   "",
	`status = 'exploded', finished_at = now()`:                                                                  "jobs_status",
	`status = 'pending', finished_at = now()`:                                                                   "jobs_status",
	`status = 'Pending'`:                                                                                        "jobs_status",
	`status = 'running'`:                                                                                        "jobs_status",
	`fence = 1`:                                                                                                 "jobs_status",
	`status = 'succeeded'`:                                                                                      "jobs_status",
	`finished_at = now()`:                                                                                       "jobs_status",
	`status = 'failed', finished_at = now()`:                                                                    "jobs_status",
	`status = 'succeeded', finished_at = now(), dead = true`:                                                    "jobs_status",
	`status = 'running', fence = 0, finished_at = now()`:                                                        "jobs_status",
	`status = 'succeeded', fence = 1, finished_at = now()`:                                                      "jobs_status",
	`run_at = '-infinity'`:                                                                                      "jobs_run_at",
	`attempts = -2147483648, runs = -2147483648`:                                                                "",
	`max_attempts = -2147483648`:                                                                                "",
	`crashes = -32768, setbacks = -32768`:                                                                       "",
	`lane = repeat('l', 1000)`:                                                                                  "",
	`key_hash = 'x'`:                                                                                            "",
	`idempotency_key = 'k'`:                                                                                     "",
	`payload = '"\u0000"'`:                                                                                      "22P05",
	`setbacks = 32768`:                                                                                          "22003",
}

// Rows that SQL made wrong are refused by the table, run, or put aside; every
// other job is done, and what an operator does with the wrong ones is done or refused.
func TestHostileRowsStopNoOtherJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	var bad []int64
	for set, refusal := range hostileRows {
		id := r.Enqueue("t", nil)
		err := r.Pool.QueryRow(t.Context(), "update rebase.jobs set "+set+" where id = $1 returning id", id).Scan(&id)
		if refusal != "" {
			require.ErrorContains(t, err, refusal, set)
			continue
		}
		require.NoError(t, err, set)
		bad = append(bad, id)
	}
	r.Exec(`insert into rebase.claims (token, locked_until, lease, worker, ids) values (1, '-infinity', '-1 day', e'\n', array[null, 1, -1, 9223372036854775807]::bigint[]),
		(-1, now() - interval '1 h', '1000 years', '', '{}'), (0, 'infinity', '0', 'x', '{{1,2},{3,4}}')`)
	r.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, limits, counters, seen_at) values
		('', '', '{}', -1, '-1 s', '[]', '"x"', 'infinity'), ('w', 'h', array[null, 't'], 2147483647, '1 year', '{"t": 7}', '{"succeeded": "x", "dead": 1e300, "": null}', now())`)
	r.Exec(`insert into rebase.counters (hour, name, value) values ('infinity', e'\n', 9223372036854775807)`)
	r.Exec(`insert into rebase.paused (task) values ('')`)
	var good []int64
	for range 40 {
		good = append(good, r.Enqueue("t", nil))
	}
	s := r.Handle("t", &rebase.WorkerOptions{VisibilityTimeout: 12 * time.Second}, harness.Succeed)
	r.Until(func() bool { return r.Count("status = 'succeeded' and id = any($1)", good) == len(good) }, "the others have run")
	r.Until(func() bool { return r.Count("status = 'pending' and run_at <= now() and id = any($1)", bad) == 0 }, "the wrong ones have run, or were put aside")
	late := r.Enqueue("t", nil)
	r.Ends(late, rebase.StatusSucceeded)
	require.NoError(t, s.Stop())
	for _, id := range bad { // a job that can't be read is an error that names it
		job, err := r.Q.Job(t.Context(), id)
		if err != nil {
			require.ErrorContains(t, err, fmt.Sprintf("job %d: ", id))
		}
		if err != nil || strings.Contains(job.LastError, "zone of the slot") { // that one can be read
			require.Equal(t, 1, r.Count("id = $1 and status = 'pending' and attempts = 0", id), "it was not run")
		} else {
			require.Equal(t, 1, r.Count("id = $1 and status = 'succeeded'", id))
		}
	}
}

// In a session of decoys, what the caller's transaction is given: every mode of
// notifying, every option, and the completion of a job whose history is full.
func TestTransactionsOfAHostileSessionDoWhatTheySay(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeSimpleProtocol} {
		d := harness.NewRig(t)
		evil := d.Hostile(mode, true)
		db := stdlib.OpenDBFromPool(evil)
		t.Cleanup(func() { require.NoError(t, db.Close()) })
		options := &rebase.EnqueueOptions{Delay: time.Nanosecond, MaxAttempts: 5, Lane: "l", Meta: map[string]string{"a": "b"}, IdempotencyKey: "k"}
		for _, notify := range []rebase.NotifyMode{rebase.Gated, rebase.Always, rebase.Never} {
			q := harness.NewRigWith(t, evil, &rebase.Options{Notify: notify}).Q
			require.NoError(t, pgx.BeginFunc(t.Context(), evil, func(tx pgx.Tx) error {
				_, err := q.EnqueueTx(t.Context(), tx, fmt.Sprint("t", notify), nil, options)
				return err
			}))
			tx, err := db.BeginTx(t.Context(), nil)
			require.NoError(t, err)
			_, err = q.EnqueueTx(t.Context(), rebase.SQL(tx), fmt.Sprint("s", notify), nil, options)
			require.NoError(t, err)
			require.NoError(t, tx.Commit())
		}
		require.Equal(t, 6, harness.Ask[int](d, `select count(*) from rebase.jobs where run_at = created_at and max_attempts = 5 and lane = 'l'
			and meta = '{"a": "b"}' and idempotency_key = 'k' and key_hash = substring(sha256('k') for 16)`))
		d.Exec(`update rebase.jobs set history = (select jsonb_agg(jsonb_build_object('attempt', i)) from generate_series(1, 20) i)`)
		handlers := map[string]rebase.Handler{}
		for i := range 3 {
			handlers[fmt.Sprint("t", i)] = func(ctx context.Context, job *rebase.Job) error {
				return pgx.BeginFunc(ctx, evil, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
			}
			handlers[fmt.Sprint("s", i)] = func(ctx context.Context, job *rebase.Job) error {
				tx, err := db.BeginTx(ctx, nil)
				if err != nil {
					return err
				}
				defer func() { _ = tx.Rollback() }() // an error means that it has ended
				if err := job.CompleteTx(ctx, rebase.SQL(tx)); err != nil {
					return err
				}
				return tx.Commit()
			}
		}
		require.Equal(t, 6, d.Drain(handlers))
		require.Equal(t, 6, harness.Ask[int](d, `select count(*) from rebase.jobs where status = 'succeeded' and jsonb_array_length(history) = 20
			and history -> 0 ->> 'attempt' = '2' and history -> 19 ->> 'outcome' = 'succeeded'`))
	}
}

// password has what tempts parsers, and hints are the parts of it that must not be seen. Without
// its last part it is in an address unescaped, as it often is.
const password = `hush/wo:rd#cret@se?x=%zz`

var hints = []string{"hush", "wo:rd", "cret", "@se", "%zz", "%40se"}

// refuses returns the address of a server that requests the password, and refuses every
// password.
func refuses(t *testing.T) string {
	t.Helper()
	server, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = server.Close() })
	go func() {
		for {
			conn, err := server.Accept()
			if err != nil {
				return
			}
			b := pgproto3.NewBackend(conn, conn)
			if _, err := b.ReceiveStartupMessage(); err == nil {
				b.Send(&pgproto3.AuthenticationCleartextPassword{})
				_ = b.Flush()
				_ = b.SetAuthType(pgproto3.AuthTypeCleartextPassword)
				_, _ = b.Receive()
				b.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "28P01", Message: "password authentication failed"})
				_ = b.Flush()
			}
			_ = conn.Close()
		}
	}()
	return server.Addr().String()
}

// addresses are of a server that refuses the password, of none, and such as can't be parsed.
func addresses(t *testing.T) map[string]string {
	t.Helper()
	to := refuses(t)
	host, port, err := net.SplitHostPort(to)
	require.NoError(t, err)
	user := url.UserPassword("u", password).String()
	return map[string]string{
		"refused":      "postgres://" + user + "@" + to + "/db?sslmode=disable",
		"key=value":    "host=" + host + " port=" + port + " user=u dbname=db sslmode=disable password='" + password + "'",
		"nobody there": "postgres://" + user + "@127.0.0.1:1/db?sslmode=disable",
		"bad mode":     "postgres://" + user + "@" + to + "/db?sslmode=maybe",
		"not escaped":  "postgres://u:" + strings.TrimSuffix(password, "@se?x=%zz") + "@" + to + "/db",
		"unescaped @":  "postgres://u:hush@cret@" + to + "/db",
		"no scheme":    "u:" + password + "@" + to + "/db",
		"bad port":     "postgres://" + user + "@127.0.0.1:port/db",
		"bad quote":    "host=" + host + " password='" + password,
		"bare":         "host=" + host + " port=x password=" + password,
	}
}

// hush requires that the text contains no part of the password.
func hush(t *testing.T, what, text string) {
	t.Helper()
	for _, hint := range hints {
		require.NotContains(t, text, hint, what)
	}
}

// pgx takes such an address for a parameter, and the default server would quote it.
func TestAPoolWhoseAddressHasKeptItsQuotesSendsNothing(t *testing.T) {
	t.Parallel()
	own := pgtest.New(t).Config()
	for _, address := range []string{`"postgres://u:hush@127.0.0.1/db?sslmode=disable"`, `postgresql+psycopg://u:hush@127.0.0.1/db?sslmode=disable`} {
		misread, err := pgxpool.ParseConfig(address)
		require.NoError(t, err)
		config := own.Copy() // the test's server takes the place of the default one
		config.ConnConfig.RuntimeParams = misread.ConnConfig.RuntimeParams
		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		r := harness.NewRigOn(t, pool)
		for _, err := range []error{r.Q.Migrate(t.Context()), r.Worker(nil).Run(t.Context())} {
			require.ErrorContains(t, err, "Remove any quotes")
			require.NotContains(t, err.Error(), "hush")
		}
		require.Empty(t, r.Log.Matching("hush"))
		require.Zero(t, pool.Stat().NewConnsCount())
	}
}

// A pool whose password is wrong.
func TestAWrongPasswordIsInNoErrorAndNoLog(t *testing.T) {
	t.Parallel()
	all := addresses(t)
	for _, name := range []string{"refused", "key=value", "nobody there"} { // of the others there is no pool
		cfg, err := otherschema.ParseConfig(all[name])
		require.NoError(t, err, name)
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		r := harness.NewRigOn(t, pool)
		ctx := t.Context()
		_, stats := r.Q.Stats(ctx)
		_, job := r.Q.Job(ctx, 1)
		_, enqueue := r.Q.Enqueue(ctx, "t", nil, nil)
		w := r.Worker(nil)
		w.Register("t", harness.Succeed, nil)
		_, once := w.RunOnce(ctx)
		w = r.Worker(nil)
		w.Register("t", harness.Succeed, nil)
		s := r.Start(w)
		r.Until(func() bool { away, _ := r.OutageLines(); return away > 0 }, "it is logged: %s", name)
		answer := httptest.NewRecorder()
		w.Health().ServeHTTP(answer, httptest.NewRequest("GET", "/ready", nil))
		ready := w.Ready(ctx)
		for what, err := range map[string]error{"check": r.Q.Check(ctx), "migrate": r.Q.Migrate(ctx), "stats": stats, "job": job, "enqueue": enqueue, "once": once, "ready": ready} {
			require.Error(t, err, what)
			hush(t, name+" "+what, fmt.Sprintf("%v", err))
		}
		_ = s.Stop() // nil or not, its text is checked
		hush(t, name+" run", fmt.Sprint(s.Err))
		hush(t, name+" health", answer.Body.String())
		hush(t, name+" log", strings.Join(r.Log.Matching(""), "\n"))
	}
}

// A ListenURL whose password is wrong, or that can't be parsed: the worker polls and logs this.
func TestThePasswordOfListenURLIsInNoLog(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	for name, address := range addresses(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			s := r.Handle("t", &rebase.WorkerOptions{ListenURL: address}, harness.Succeed)
			r.Until(func() bool { return len(r.Log.Matching("LISTEN does not work")) > 0 }, "the worker logs it")
			require.NoError(t, s.Stop())
			hush(t, name, strings.Join(r.Log.Matching(""), "\n"))
		})
	}
}
