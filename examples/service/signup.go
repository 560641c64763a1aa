// People sign up, and each of them gets a mail. One transaction inserts the user and enqueues the
// job for the mail.

package main

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"log/slog"
	"net/http"
	"net/mail"
	"os"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
)

type Welcome struct {
	Email string
	Key   string // the idempotency key for the mail provider
}

const SendWelcome rebase.Task[Welcome] = "send-welcome"

type service struct {
	pool   *pgxpool.Pool
	queue  *rebase.Queue
	worker *rebase.Worker
	worked atomic.Bool // the worker has been seen alive
	tables atomic.Bool // the tables exist
}

func (s *service) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /signup", s.signUp)
	mux.HandleFunc("GET /livez", s.live)
	mux.HandleFunc("GET /readyz", s.ready)
	mux.Handle("GET /healthz", s.worker.Health())
	mux.Handle("GET /metrics", promhttp.Handler())
	jobs := dashboard.New(s.queue, &dashboard.Options{Operator: admin})
	mux.Handle("/admin/jobs/", adminsOnly(http.StripPrefix("/admin/jobs", jobs)))
	return mux
}

// admin returns the name with which a user has logged in. The dashboard writes it into its log.
func admin(r *http.Request) string {
	name, _, _ := r.BasicAuth()
	return name
}

// adminsOnly requires the password in ADMIN_PASSWORD, with any name. In your service, use its own authentication.
func adminsOnly(next http.Handler) http.Handler {
	password := os.Getenv("ADMIN_PASSWORD")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, given, _ := r.BasicAuth()
		if password == "" || subtle.ConstantTimeCompare([]byte(given), []byte(password)) == 0 {
			w.Header().Set("WWW-Authenticate", `Basic realm="jobs"`)
			http.Error(w, "the password is in ADMIN_PASSWORD", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// ready is the readiness probe of the web server. It is red until requests can succeed. It does not
// depend on the worker: handlers that hang must not remove the web server from the load balancer.
// Alerts use /healthz.
func (s *service) ready(w http.ResponseWriter, _ *http.Request) {
	if !s.tables.Load() {
		http.Error(w, "waiting for the database", http.StatusServiceUnavailable)
	}
}

// live is red if the worker was alive and no longer is. While the process waits for its database,
// it is green, because a restart does not help.
func (s *service) live(w http.ResponseWriter, _ *http.Request) {
	err := s.worker.Live()
	if err == nil {
		s.worked.Store(true)
	} else if s.worked.Load() {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

const usersSQL = `
create schema if not exists rebase_service;
create table if not exists rebase_service.users (email text primary key, created_at timestamptz not null default now())`

// work waits for the database, migrates the schema, and runs the worker.
func (s *service) work(ctx context.Context) error {
	for {
		err := s.queue.Migrate(ctx)
		if err == nil {
			_, err = s.pool.Exec(ctx, usersSQL)
		}
		_, wrong := errors.AsType[*rebase.SchemaError](err)
		switch {
		case err == nil:
			s.tables.Store(true)
			return s.worker.Run(ctx)
		case ctx.Err() != nil:
			return nil
		case wrong:
			return err
		}
		slog.Warn("the database is not ready; trying again", "error", err)
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

func (s *service) signUp(w http.ResponseWriter, r *http.Request) {
	address, err := mail.ParseAddress(r.FormValue("email"))
	if err != nil {
		http.Error(w, "email: "+err.Error(), http.StatusBadRequest)
		return
	}
	err = pgx.BeginFunc(r.Context(), s.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(r.Context(), `insert into rebase_service.users (email) values ($1)`, address.Address); err != nil {
			return err
		}
		_, err := SendWelcome.EnqueueTx(r.Context(), s.queue, tx, Welcome{Email: address.Address, Key: rand.Text()}, nil)
		return err
	})
	known, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case err == nil:
		w.WriteHeader(http.StatusCreated)
	case ok && known.Code == "23505": // unique_violation
		http.Error(w, "this address has signed up already", http.StatusConflict)
	default:
		slog.Error("sign-up failed", "error", err)
		http.Error(w, "please try again later", http.StatusServiceUnavailable)
	}
}

// sendWelcome runs at least once for each user. Send p.Key to the mail provider as an idempotency
// key. It is the same in every attempt, and unlike job.ID, it does not repeat after a failover.
func sendWelcome(_ context.Context, job *rebase.Job, p Welcome) error {
	slog.Info("mail sent", "job_id", job.ID, "to", p.Email)
	return nil
}
