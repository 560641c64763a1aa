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

func TestOnlyTheFailureOfAUsersFunctionIsBlamedOnATrigger(t *testing.T) {
	t.Parallel()
	const (
		ours   = "PL/pgSQL function rebase.repair(bigint,integer) line 3 at SQL statement"
		theirs = "PL/pgSQL function public.audit(rebase.jobs) line 1 at RAISE"
		block  = "PL/pgSQL function inline_code_block line 2 at EXECUTE"
		sql    = "\nSQL statement \"update rebase.jobs set dead = true\"\n"
		drop   = ": a trigger has called it: correct the function, or drop the trigger"
	)
	advice := func(s pg.Schema, code, where string) string {
		pgErr := &pgconn.PgError{Code: code, Where: where}
		return s.Advise(pgErr).Error()[len(pgErr.Error()):]
	}
	for _, c := range []struct{ code, where, want string }{
		{"P0001", theirs, theirs + drop},
		{"P0001", theirs + sql + ours, theirs + drop},
		{"22023", ours + sql + theirs, theirs + drop},
		{"54001", theirs, theirs + drop},
		{"08001", theirs, theirs + drop},
		{"P0001", ours, ours},
		{"42P01", ours, ours},
		{"0A000", ours, ours},
		{"P0001", block, block},
		{"53100", ours, ours + ": free disk space on the database server"},
		{"53100", theirs, theirs + ": free disk space on the database server"},
	} {
		require.Equal(t, " in "+c.want, advice(pg.Schema{}, c.code, c.where), c.code)
	}
	for _, code := range []string{"53200", "53400", "57014", "57P01", "55P03", "25P04", "40P01", "40001", "58030", "XX001"} {
		require.Equal(t, " in "+theirs, advice(pg.Schema{}, code, theirs), code)
	}
	other, _ := pg.NewSchema("mail")
	require.NotContains(t, advice(other, "P0001", other.SQL(ours)), drop)
	require.Contains(t, advice(other, "P0001", "PL/pgSQL function email.audit() line 1 at RAISE"), drop)
}

func TestTheAdviceForAReadOnlySessionNamesBothCauses(t *testing.T) {
	t.Parallel()
	err := pg.Schema{}.Advise(&pgconn.PgError{Code: "25006"})
	require.ErrorContains(t, err, "target_session_attrs=read-write")
	require.ErrorContains(t, err, "default_transaction_read_only")
}

func TestTheAdviceDoesNotDependOnTheServersLanguage(t *testing.T) {
	t.Parallel()
	const statement = "SQL statement \"insert into log values ('a PL/pgSQL secret()',\n'PL/pgSQL secret()', 'a\nlong PL/pgSQL secret')\"\n"
	for language, format := range map[string]string{
		"en": "PL/pgSQL function %s line 1 at RAISE",
		"de": "PL/pgSQL-Funktion %s Zeile 1 bei RAISE",
		"fr": "fonction PL/pgSQL %s, ligne 1 à RAISE",
		"ru": "функция PL/pgSQL %s, строка 1, оператор RAISE",
		"el": "συνάρτηση PL/pgSQL «%s»",
		"tr": "%s PL/pgSQL fonksiyonu, 1. satır, RAISE içinde",
		"ja": "PL/pgSQL関数%sの1行目 - RAISE",
		"ko": `PL/pgSQL 함수 "%s" 의 1번째 RAISE`,
		"zh": "在RAISE的第1行的PL/pgSQL函数%s",
	} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			const drop = ": a trigger has called it: correct the function, or drop the trigger"
			for function, advice := range map[string]string{
				"audit()": drop, "my_rebase.audit(rebase.jobs)": drop,
				"rebase.repair(timestamp with time zone)": "", "inline_code_block": "",
			} {
				line := fmt.Sprintf(format, function)
				pgErr := &pgconn.PgError{Code: "P0001", Where: statement + line}
				require.EqualError(t, pg.Schema{}.Advise(pgErr), pgErr.Error()+" in "+line+advice)
			}
		})
	}
}
