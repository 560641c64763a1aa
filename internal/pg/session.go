package pg

import (
	"context"
	"crypto/tls"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
)

// A Session is one of a worker's own connections. It belongs to one goroutine. It connects when a round needs a
// connection, and drops the connection after the first error that may have broken it. The caller then does not know
// whether the round was committed.
type Session struct {
	schema  Schema
	connect func(context.Context) (*pgx.Conn, error)
	moved   func()
	conn    *pgx.Conn
	rtt     time.Duration
	server  time.Time
	begun   bool // the transaction of the last round had begun, so the server accepts writes
	kept    kept
	shared  bool // a round has met another process than that of its handshake, so no connection keeps settings again

	// described contains the statements that pgx has a description of. It is nil if pgx keeps none.
	described map[string]bool
	mode      pgx.QueryExecMode // the mode in which conn sends statements
}

// NewSession returns a session without a connection. It calls moved when a round meets another server than the one
// before.
func NewSession(schema Schema, connect func(context.Context) (*pgx.Conn, error), moved func()) *Session {
	return &Session{schema: schema, connect: connect, moved: moved}
}

// Connected reports whether the session has a connection.
func (s *Session) Connected() bool { return s.conn != nil }

// Encoding returns the client_encoding that the server reported, or "" if a pooler does not report it.
func (s *Session) Encoding() string { return s.conn.PgConn().ParameterStatus("client_encoding") }

// RTT returns the smoothed time of the fastest round trips. It returns 0 while that is unknown.
func (s *Session) RTT() time.Duration { return s.rtt }

// Server returns the time at which the server of the last round started. It identifies the server.
func (s *Session) Server() time.Time { return s.server }

const (
	beginSQL  = `begin isolation level read committed read write`
	commitSQL = `commit`
)

// Round runs the statements in one transaction, within limit. If there is no connection, it connects first, again
// within limit. After an error that IsLost recognises, the transaction may have been committed. After any other error,
// it was rolled back. The transaction may be implicit, so a statement must not need a transaction block, as SAVEPOINT
// and LOCK do.
func (s *Session) Round(ctx context.Context, limit time.Duration, statements ...Statement) error {
	if err := s.open(ctx, limit); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := s.keep(ctx, limit); err != nil {
		s.Drop()
		return Lost(err)
	}
	opening := s.opening(limit)
	if s.undescribed(statements) {
		if err := roundInSteps(ctx, s.conn, s.schema.roundBatch(beginSQL, opening, statements)); err != nil {
			return s.failed(ctx, err)
		}
		s.remember(statements)
		return nil
	}
	b := s.batch(opening, statements)
	start := time.Now()
	if err := s.conn.SendBatch(ctx, b).Close(); err != nil {
		return s.failed(ctx, err)
	}
	s.measure(time.Since(start))
	return nil
}

// batch returns a round that is sent in one piece. The server runs a batch as one transaction, so a session that has
// kept the isolation level and the access mode needs no begin and no commit.
func (s *Session) batch(opening Statement, statements []Statement) *pgx.Batch {
	if s.kept.checking {
		return s.schema.batch(slices.Concat([]Statement{opening}, statements)...)
	}
	return s.schema.roundBatch(beginSQL, opening, statements)
}

// opening returns the first statement of a round.
func (s *Session) opening(limit time.Duration) Statement {
	s.begun = false
	settings, argument := s.settings(limit)
	return Statement{SQL: settings, Args: []any{argument}, Rows: s.opened}
}

// opened reads the result of the opening, whose last column is the server's start time. A server that has restarted, or
// another one after a failover, may have lost the last commits, and a pooler hides the change.
func (s *Session) opened(rows pgx.Rows) error {
	if !rows.Next() {
		return rows.Err()
	}
	s.begun = true
	s.kept.rounds++
	before := s.server
	columns := make([]any, len(rows.FieldDescriptions()))
	columns[len(columns)-1] = &s.server
	err := rows.Scan(columns...)
	if err == nil && !before.IsZero() && !before.Equal(s.server) {
		s.moved()
	}
	return err
}

// roundBatch returns a transaction block of the statements, in one batch.
func (s Schema) roundBatch(begin string, settings Statement, statements []Statement) *pgx.Batch {
	return s.batch(slices.Concat([]Statement{{SQL: begin}, settings}, statements, []Statement{{SQL: commitSQL}})...)
}

// describes reports whether pgx lets the server describe statements before they run. For a batch, this happens before
// its begin, under the search_path of the session. A name can then refer to another role's type or operator, and the
// prepared statement keeps that meaning.
func describes(mode pgx.QueryExecMode) bool {
	return mode != pgx.QueryExecModeExec && mode != pgx.QueryExecModeSimpleProtocol
}

// roundInSteps sends a batch of roundBatch in two parts, so that the statements are described inside the transaction,
// under its settings. After an error, no transaction is open.
func roundInSteps(ctx context.Context, conn *pgx.Conn, whole *pgx.Batch) error {
	const first = 2 // begin and the settings, which write every name with its schema
	for _, part := range [][]*pgx.QueuedQuery{whole.QueuedQueries[:first], whole.QueuedQueries[first:]} {
		if err := conn.SendBatch(ctx, &pgx.Batch{QueuedQueries: part}).Close(); err != nil {
			if conn.PgConn().TxStatus() != 'I' {
				_, _ = conn.PgConn().Exec(ctx, "rollback").ReadAll() // if this fails, the caller drops the connection
			}
			return err
		}
	}
	return nil
}

// undescribed reports whether one of the statements must be described first. Otherwise the round is one batch.
func (s *Session) undescribed(statements []Statement) bool {
	return describes(s.mode) && slices.ContainsFunc(statements, func(st Statement) bool { return !s.described[st.SQL] })
}

// remember records the statements that are described now. pgx keeps descriptions in two of its modes.
func (s *Session) remember(statements []Statement) {
	if s.mode != pgx.QueryExecModeCacheStatement && s.mode != pgx.QueryExecModeCacheDescribe {
		return
	}
	if s.described == nil {
		s.described = map[string]bool{}
	}
	for _, st := range statements {
		s.described[st.SQL] = true
	}
}

// open connects if there is no connection, within limit. Its error is recognised by IsLost.
func (s *Session) open(ctx context.Context, limit time.Duration) error {
	if s.conn != nil && !s.conn.IsClosed() {
		return nil
	}
	s.Drop()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := s.connect(ctx)
	if err != nil {
		return &connectError{err}
	}
	s.conn = conn
	s.rtt = 0
	s.kept = kept{}
	s.mode = conn.Config().DefaultQueryExecMode
	s.described = nil
	return nil
}

// failed rolls the transaction back, or drops the connection if it may be broken. It marks the error accordingly.
func (s *Session) failed(ctx context.Context, err error) error {
	s.described = nil // pgx may have dropped some descriptions
	if s.metOtherProcess(err) {
		s.shared = true
		s.Drop()
		return Lost(err)
	}
	if ctx.Err() != nil || s.conn.IsClosed() || IsLost(err) {
		rejected := s.begun && ctx.Err() == nil && isAnswer(err) && !IsPooler(err)
		s.Drop()
		if rejected {
			return &rejectedError{err}
		}
		return Lost(err)
	}
	if s.conn.PgConn().TxStatus() != 'I' {
		if _, rollbackErr := s.conn.PgConn().Exec(ctx, "rollback").ReadAll(); rollbackErr != nil {
			s.Drop()
		}
	}
	return err
}

// Drop closes the connection without waiting for the server.
func (s *Session) Drop() {
	if s.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	_ = s.conn.Close(ctx) // the connection is not used again
	s.conn = nil
}

// measure derives the round trip's time from the fastest rounds, because slower ones include the time that the server
// worked.
func (s *Session) measure(d time.Duration) {
	if s.rtt == 0 || d < s.rtt {
		s.rtt = d
		return
	}
	s.rtt += min((d-s.rtt)/64, s.rtt/64+1)
}

// Transaction runs f in a transaction with the same settings, for work that does not fit into one round.
func (s *Session) Transaction(ctx context.Context, limit time.Duration, f func(context.Context, Tx) error) error {
	if err := s.open(ctx, limit); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	s.begun = false
	s.kept.checking = false
	options := pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite}
	err := pgx.BeginTxFunc(ctx, s.conn, options, func(raw pgx.Tx) error {
		tx := Tx{raw, s.schema}
		if _, err := tx.Exec(ctx, WorkerSettings, milliseconds(limit)); err != nil {
			return err
		}
		return f(ctx, tx)
	})
	if err != nil {
		return s.failed(ctx, err)
	}
	return nil
}

// milliseconds returns the statement_timeout of a round. It is shorter than the client's limit, so that a slow
// statement ends with an error and not with a lost connection.
func milliseconds(limit time.Duration) string {
	return strconv.FormatInt(max(limit*3/4, 100*time.Millisecond).Milliseconds(), 10)
}

// Lend passes the connection to a new session, for another goroutine that may not return in time. When that goroutine
// is done, call Return. Otherwise call abort, and the session opens another connection.
func (s *Session) Lend(ctx context.Context, limit time.Duration) (lent *Session, abort func(), err error) {
	if err := s.open(ctx, limit); err != nil {
		return nil, nil, err
	}
	lent = new(*s)
	s.conn = nil
	s.described = nil
	beneath := lent.conn.PgConn().Conn()
	return lent, func() {
		// This sends nothing: with TLS, a message would wait for the other goroutine. The server then ends the
		// transaction.
		if t, ok := beneath.(*tls.Conn); ok {
			beneath = t.NetConn()
		}
		_ = beneath.Close() // the connection is not used again
	}, nil
}

// Return takes back the connection of a session that Lend returned.
func (s *Session) Return(lent *Session) {
	*s = *lent
	s.kept = kept{application: s.kept.application} // the user's code may have changed settings
}

// Translates returns the schema for which statements are translated.
func (s *Session) Translates() Schema { return s.schema }
