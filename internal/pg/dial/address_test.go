package dial_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg/dial"
)

// These tests open no connection.

func TestParseNamesTheMistakeAndNoPartOfTheAddress(t *testing.T) {
	t.Parallel()
	const rest = "://hush:hush@hush.invalid/hush"
	for advice, addresses := range map[string][]string{
		"Remove any quotes around it, and use the scheme": {
			`"postgres` + rest + `?sslmode=require"`, `'postgres` + rest + `'`, "“postgres" + rest + "?a=b”", "\ufeffpostgres" + rest + "?a=b",
			"postgresql+psycopg" + rest + "?sslmode=require", "jdbc:postgresql" + rest + "?a=b", "mysql" + rest, "hush:hush@hush/hush?a=b",
			`"host=hush password=hush"`, "DATABASE_URL=postgres" + rest, `DATABASE_URL="postgres` + rest + `"`, " \n",
		},
		"need escaping": {
			"postgres://hush:hush@hush@hush/hush", "postgres://hush:1/hush@hush/hush", "postgres://hush:hush%@hush/hush",
			"host=hush password=hush hush", "host=hush password=hush hush! dbname=hush", "host=hush password='hush",
		},
		"unknown sslmode": {"postgres" + rest + "?sslmode=hush", "host=hush sslmode=hush", "postgres" + rest + "?sslmode=verify-full&sslrootcert=hush"},
	} {
		for _, address := range addresses {
			_, err := dial.Parse(address)
			require.ErrorContains(t, err, advice, address)
			require.NotContains(t, err.Error(), "hush")
		}
	}
}

func TestParseAcceptsOrdinaryAddresses(t *testing.T) {
	t.Parallel()
	for address, password := range map[string]string{
		"postgres://app:a%40b%2F@db/shop?pool_max_conns=3&app.tenant=7&application_name=ada@home": "a@b/",
		" postgresql://app:it's@db/shop?options=-c%20search_path%3Dshop\r\n":                      "it's",
		`host = db password='"postgres://a b"' search_path=shop`:                                  `"postgres://a b"`,
	} {
		config, err := dial.Parse(address)
		require.NoError(t, err, address)
		require.Equal(t, "db", config.ConnConfig.Host)
		require.Equal(t, password, config.ConnConfig.Password)
	}
}

func TestWithReplacesAParameter(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"", "host=/tmp port=1", "postgres://", "postgres:///shop?host=/tmp&port=1"} {
		config, err := dial.Parse(dial.With(dial.With(address, "host", "db"), "port", "7"))
		require.NoError(t, err, address)
		require.Equal(t, "db", config.ConnConfig.Host)
		require.EqualValues(t, 7, config.ConnConfig.Port)
	}
}

// Without a pool, At could not connect.
func TestAtRefusesAnAddressWithQuotesBeforeItUsesThePool(t *testing.T) {
	t.Parallel()
	_, err := dial.At((*pgxpool.Pool)(nil), `"postgres://app:hush@db/shop?sslmode=require"`)(t.Context())
	require.ErrorContains(t, err, "the address for LISTEN is neither a URL")
}
