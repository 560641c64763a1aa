package pg_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
)

func TestAnErrorOfAFunctionNamesTheFunctionAndTheNextStep(t *testing.T) {
	t.Parallel()
	pgErr := &pgconn.PgError{
		Severity: "ERROR", Code: "42P01", Message: `relation "log" does not exist`,
		Where: "SQL statement \"insert into log values ('secret')\"\nPL/pgSQL function public.audit() line 1 at SQL statement",
	}
	err := pg.Schema{}.Advise(fmt.Errorf("claim: %w", pgErr))
	require.ErrorIs(t, err, pgErr)
	require.EqualError(t, err, `claim: ERROR: relation "log" does not exist (SQLSTATE 42P01) in PL/pgSQL function public.audit() line 1 at SQL statement: `+
		"write the schema in front of the names in this function, or alter the function to set search_path")
	require.Equal(t, err, pg.Schema{}.Advise(err), "it is added once")
}

func TestOtherErrorsStayAsTheyAre(t *testing.T) {
	t.Parallel()
	for _, err := range []error{nil, errors.New("boom"), &pgconn.PgError{Code: "22012"}} {
		require.Equal(t, err, pg.Schema{}.Advise(err))
	}
}
