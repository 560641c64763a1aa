package schema

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// IsKeyTaken reports whether err is a unique_violation of jobs_key, and not of an index of the application. During
// REINDEX CONCURRENTLY, the index has a twin whose name continues with _ccnew or _ccold.
func IsKeyTaken(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pgErr.Code != "23505" {
		return false
	}
	return pgErr.ConstraintName == "jobs_key" || strings.HasPrefix(pgErr.ConstraintName, "jobs_key_cc")
}
