package insert_test

// A simulated server for the tests of shares, on the clock of testing/synctest. The queue, the pool and the driver are
// real. A test can therefore wait for seconds at no cost, and a machine that stands still changes no result.
//
// The server knows only the statements for jobs without options, and each payload is the number of a call. It imitates
// the condition of a shared statement, whose SQL share_test.go tests on PostgreSQL.

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// A behaviour describes the server and its network. The zero value replies immediately.
type behaviour struct {
	roundTrip, commit time.Duration
	lockedUntil       time.Time // statements wait for the table
	hasTrigger        bool
	refusesDials      bool

	// The next dials, pings and inserts get no reply.
	hangingDials, hangingPings, hangingInserts int

	// The next shared statements, and the next queries for a trigger, get these replies.
	sharedErrors, triggerErrors []*pgproto3.ErrorResponse
}

// A statement is an insert that the server has received.
type statement struct {
	at    time.Time
	calls []int
}

type server struct {
	mu sync.Mutex // guards all fields
	behaviour
	cancels    []chan struct{} // of each session, by its process id
	roundTrips int
	statements []statement
	jobs       []int // the call of each job; its id is the index plus one
}

// with calls f while the server stands still.
func (s *server) with(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *server) now() (b behaviour) {
	s.with(func() { b = s.behaviour })
	return b
}

// hangs reports whether the counter has a hang left, and uses it.
func (s *server) hangs(counter *int) (hangs bool) {
	s.with(func() {
		hangs = *counter > 0
		*counter = max(*counter-1, 0)
	})
	return hangs
}

// nextError removes and returns the first error of the list, or nil.
func (s *server) nextError(list *[]*pgproto3.ErrorResponse) (e *pgproto3.ErrorResponse) {
	s.with(func() {
		if len(*list) > 0 {
			e = (*list)[0]
			*list = (*list)[1:]
		}
	})
	return e
}

func serverError(severity, code string) *pgproto3.ErrorResponse {
	return &pgproto3.ErrorResponse{Severity: severity, SeverityUnlocalized: severity, Code: code}
}

var errRefused = errors.New("the server refuses connections")

func (s *server) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	if s.now().refusesDials {
		return nil, errRefused
	}
	if s.hangs(&s.hangingDials) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	client, conn := net.Pipe()
	go func() {
		defer conn.Close()
		c := &session{server: s, Backend: pgproto3.NewBackend(conn, conn), types: pgtype.NewMap(), prepared: map[string]string{}}
		if c.start() {
			c.serve()
		}
	}()
	return client, nil
}

type session struct {
	*server
	*pgproto3.Backend
	types     *pgtype.Map
	prepared  map[string]string // the SQL of each name
	cancelled chan struct{}
	silent    bool

	// These fields belong to the messages up to the next Sync, which are one transaction.
	began  time.Time
	failed bool
	sql    string
	bound  pgproto3.Bind
}

// start reports whether the client wants a session. Otherwise it has cancelled the statement of another one.
func (c *session) start() bool {
	message, err := c.ReceiveStartupMessage()
	if err != nil {
		return false
	}
	if cancel, ok := message.(*pgproto3.CancelRequest); ok {
		c.with(func() { close(c.cancels[cancel.ProcessID]) }) // the driver does not use that session again
		return false
	}
	c.cancelled = make(chan struct{})
	c.Send(&pgproto3.AuthenticationOk{})
	c.with(func() {
		c.Send(&pgproto3.BackendKeyData{ProcessID: uint32(len(c.cancels)), SecretKey: []byte("four")})
		c.cancels = append(c.cancels, c.cancelled)
	})
	c.ready()
	return true
}

func (c *session) serve() {
	for {
		message, err := c.Receive()
		if _, ends := message.(*pgproto3.Terminate); ends || err != nil {
			return
		}
		if c.began.IsZero() {
			c.with(func() { c.roundTrips++ })
			time.Sleep(c.now().roundTrip / 2)
			c.began = time.Now()
		}
		if _, isSync := message.(*pgproto3.Sync); isSync {
			c.ready()
		} else if !c.failed {
			c.handle(message)
		}
	}
}

func (c *session) ready() {
	time.Sleep(c.now().roundTrip / 2)
	c.began = time.Time{}
	c.failed = false
	c.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	if !c.silent {
		_ = c.Flush() // the next Receive also fails
	}
}

func (c *session) handle(message pgproto3.FrontendMessage) {
	switch m := message.(type) {
	case *pgproto3.Query: // a ping
		c.silent = c.hangs(&c.hangingPings)
		c.ready()
	case *pgproto3.Parse:
		c.sql = m.Query
		c.prepared[m.Name] = m.Query
		if c.awaitTable() {
			c.Send(&pgproto3.ParseComplete{})
		}
	case *pgproto3.Bind:
		c.sql = c.prepared[m.PreparedStatement]
		c.bound = *m
		c.bound.Parameters = nil
		for _, p := range m.Parameters {
			c.bound.Parameters = append(c.bound.Parameters, slices.Clone(p)) // the next Receive reuses the bytes
		}
		c.Send(&pgproto3.BindComplete{})
	case *pgproto3.Describe:
		c.describe(m.ObjectType == 'S')
	case *pgproto3.Execute:
		if isInsert(c.sql) {
			c.insert()
		} else {
			c.queryTrigger()
		}
	case *pgproto3.Close:
		c.Send(&pgproto3.CloseComplete{})
	}
}

func isInsert(sql string) bool { return strings.Contains(sql, "insert into") }
func isShared(sql string) bool { return strings.Contains(sql, "unnest") }

func (c *session) signature() (parameters, columns []uint32) {
	switch {
	case !isInsert(c.sql):
		return nil, []uint32{pgtype.BoolOID}
	case isShared(c.sql):
		return []uint32{pgtype.TextOID, pgtype.TextArrayOID, pgtype.TextOID}, []uint32{pgtype.Int8OID, pgtype.Int8OID}
	}
	return []uint32{pgtype.TextOID, pgtype.TextOID}, []uint32{pgtype.Int8OID, pgtype.ByteaOID}
}

// formatOf returns the format of a parameter or column. The driver lists either all formats or none.
func formatOf(formats []int16, i int) int16 {
	if i < len(formats) {
		return formats[i]
	}
	return pgtype.TextFormatCode
}

func (c *session) describe(withParameters bool) {
	parameters, columns := c.signature()
	if withParameters {
		c.Send(&pgproto3.ParameterDescription{ParameterOIDs: parameters})
	}
	var fields []pgproto3.FieldDescription
	for i, oid := range columns {
		fields = append(fields, pgproto3.FieldDescription{DataTypeOID: oid, Format: formatOf(c.bound.ResultFormatCodes, i)})
	}
	c.Send(&pgproto3.RowDescription{Fields: fields})
}

func (c *session) sendRow(values ...any) {
	_, columns := c.signature()
	row := make([][]byte, len(columns))
	for i, value := range values {
		row[i], _ = c.types.Encode(columns[i], formatOf(c.bound.ResultFormatCodes, i), value, nil) // the types fit
	}
	c.Send(&pgproto3.DataRow{Values: row})
}

// fails sends the error, and reports whether there is one.
func (c *session) fails(e *pgproto3.ErrorResponse) bool {
	if e != nil {
		c.Send(e)
		c.failed = true
	}
	return c.failed
}

// awaitTable reports false if the statement is cancelled while it waits.
func (c *session) awaitTable() bool {
	for isInsert(c.sql) && time.Now().Before(c.now().lockedUntil) {
		select {
		case <-time.After(time.Until(c.now().lockedUntil)):
		case <-c.cancelled:
			return !c.fails(serverError("ERROR", "57014"))
		}
	}
	return true
}

func (c *session) queryTrigger() {
	if !c.fails(c.nextError(&c.triggerErrors)) {
		c.sendRow(c.now().hasTrigger)
		c.Send(&pgproto3.CommandComplete{})
	}
}

func (c *session) insert() {
	calls := c.boundCalls()
	c.with(func() { c.statements = append(c.statements, statement{time.Now(), calls}) })
	c.silent = c.hangs(&c.hangingInserts)
	if c.silent || !c.awaitTable() {
		return
	}
	if isShared(c.sql) && c.fails(c.nextError(&c.sharedErrors)) {
		return
	}
	if !isShared(c.sql) || c.isShareable() {
		time.Sleep(c.now().commit)
		c.with(func() {
			for _, call := range calls {
				c.jobs = append(c.jobs, call)
				c.sendRow(len(c.jobs), 0)
			}
		})
	}
	c.Send(&pgproto3.CommandComplete{})
}

func (c *session) boundCalls() (calls []int) {
	payloads := []string{string(c.bound.Parameters[1])}
	if isShared(c.sql) {
		_ = c.types.Scan(pgtype.TextArrayOID, formatOf(c.bound.ParameterFormatCodes, 1), c.bound.Parameters[1], &payloads)
	}
	for _, payload := range payloads {
		call, _ := strconv.Atoi(payload) // after an error, the ids do not match the calls
		calls = append(calls, call)
	}
	return calls
}

// isShareable imitates whereShareable.
func (c *session) isShareable() bool {
	timeLeft, _ := time.ParseDuration(strings.Replace(string(c.bound.Parameters[2]), " microseconds", "us", 1))
	return time.Since(c.began) < timeLeft && !c.now().hasTrigger
}

// A service is an application that calls Enqueue on a simulated server. Only the test's goroutine uses its methods.
type service struct {
	*server
	t       *testing.T
	pool    *pgxpool.Pool
	q       *rebase.Queue
	alone   bool // its calls share nothing
	running sync.WaitGroup
	calls   []*result
}

// A result belongs to the goroutine of its call until that has returned.
type result struct {
	answer
	took  time.Duration
	panic any
}

// newService returns a service whose connections are open. configure may be nil.
func newService(t *testing.T, conns int32, configure func(*pgxpool.Config)) *service {
	s := &service{server: new(server), t: t}
	config, err := pgxpool.ParseConfig("host=127.0.0.1 sslmode=disable")
	require.NoError(t, err)
	config.MaxConns = conns
	config.ConnConfig.DialFunc = s.dial
	if configure != nil {
		configure(config)
	}
	s.pool, err = pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(func() {
		s.running.Wait()
		s.pool.Close()
		time.Sleep(time.Hour) // the timers of the driver end
	})
	s.q = rebase.New(s.pool, nil)
	s.holdPool()()
	return s
}

// holdPool takes all connections.
func (s *service) holdPool() (release func()) {
	var held []*pgxpool.Conn
	for range s.pool.Stat().MaxConns() {
		conn, err := s.pool.Acquire(s.t.Context())
		require.NoError(s.t, err)
		held = append(held, conn)
	}
	release = sync.OnceFunc(func() {
		for _, conn := range held {
			conn.Release()
		}
	})
	s.t.Cleanup(release)
	return release
}

// call begins n calls, each with this patience, and lets the gap pass after each.
func (s *service) call(n int, gap, patience time.Duration) {
	for range n {
		number, r := len(s.calls), new(result)
		s.calls = append(s.calls, r)
		s.running.Go(func() {
			defer func() { r.panic = recover() }()
			ctx, cancel := context.WithTimeout(context.WithValue(s.t.Context(), callKey{}, number), patience)
			defer cancel()
			began := time.Now()
			r.answer = s.enqueue(ctx, number)
			r.took = time.Since(began)
		})
		time.Sleep(gap)
	}
}

func (s *service) enqueue(ctx context.Context, number int) answer {
	if !s.alone {
		enqueued, err := s.q.Enqueue(ctx, "t", number, nil)
		return answer{enqueued.ID, err}
	}
	enqueued, err := s.q.EnqueueMany(ctx, []rebase.Item{{Task: "t", Payload: number}})
	if err != nil {
		return answer{err: err}
	}
	return answer{id: enqueued[0].ID}
}

// An outcome sums up the calls of a service.
type outcome struct {
	Failed     int // calls
	LeftBehind int // jobs of failed calls, which become duplicates if the callers try again
	Repeated   int // times that a job was sent again
	Statements int
	RoundTrips int
	Longest    time.Duration // of the calls that have succeeded
}

// outcome waits for the calls. It requires that no call has two jobs, and that each id is that of the call's own job.
func (s *service) outcome() (o outcome) {
	s.running.Wait()
	time.Sleep(time.Minute) // the statements of failed calls end
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := map[int]int64{}
	for i, call := range s.jobs {
		require.Zero(s.t, ids[call], "call %d has two jobs", call)
		ids[call] = int64(i + 1)
	}
	for call, r := range s.calls {
		if r.err == nil && r.panic == nil {
			require.NotZero(s.t, r.id, "call %d", call)
			require.Equal(s.t, ids[call], r.id, "call %d", call)
			o.Longest = max(o.Longest, r.took)
			continue
		}
		o.Failed++
		if ids[call] != 0 {
			o.LeftBehind++
		}
	}
	sent := map[int]bool{}
	for _, st := range s.statements {
		for _, call := range st.calls {
			if sent[call] {
				o.Repeated++
			}
			sent[call] = true
		}
	}
	o.Statements = len(s.statements)
	o.RoundTrips = s.roundTrips
	return o
}
