package cluster_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAPoolOfANodeNeverFallsBackToTheCoordinatorAndChecksItsOwnCertificate(t *testing.T) {
	t.Parallel()
	config, err := pgconn.ParseConfig("postgres://u@first.example:1,second.example:2/db?sslmode=prefer")
	require.NoError(t, err)
	cluster.Redirect(config, "node.example", 3)
	require.Equal(t, "node.example", config.TLSConfig.ServerName)
	require.Equal(t, []*pgconn.FallbackConfig{{Host: "node.example", Port: 3}}, config.Fallbacks)
	require.Equal(t, "node.example", config.Host)
	require.EqualValues(t, 3, config.Port)

	config.TLSConfig.ServerName = "chosen.example"
	cluster.Redirect(config, "other.example", 4)
	require.Equal(t, "chosen.example", config.TLSConfig.ServerName, "the user has chosen the name of all certificates")
}

func TestAPoolOfANodeUsesTLSAlthoughTheCoordinatorIsOnASocket(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"host=/run/pg dbname=db sslmode=require", "postgres:///db?host=/run/pg&sslmode=require"} {
		config, err := pgxpool.ParseConfig(address)
		require.NoError(t, err)
		pool, err := cluster.OpenNode(config, "node.example", 3) // it does not connect
		require.NoError(t, err)
		defer pool.Close()
		got := pool.Config().ConnConfig
		require.NotNil(t, got.TLSConfig, address)
		require.Empty(t, got.Fallbacks, address)
		require.Equal(t, "node.example", got.Host)
	}
}

func TestAPoolOfANodePresentsTheCoordinatorsCertificate(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	certificate := pgtest.NewCertificate(t)
	server := pgtest.ServerWithCertificate(t, certificate)
	for _, coordinator := range []string{"coordinator.test", "/run/pg"} { // neither is dialled
		for _, mode := range []string{"allow", "verify-full sslrootcert=" + certificate.Cert} {
			config, err := pgxpool.ParseConfig("user=postgres host=" + coordinator + " sslmode=" + mode + certificate.Parameters())
			require.NoError(t, err)
			config.ConnConfig.RuntimeParams["application_name"] = "shop"
			pool, err := cluster.OpenNode(config, "127.0.0.1", uint16(server.Port()))
			require.NoError(t, err)
			defer pool.Close()
			var name string
			require.NoError(t, pool.QueryRow(t.Context(), `show application_name`).Scan(&name), "%s with %s", coordinator, mode)
			require.Equal(t, "shop", name)
		}
	}
}

func TestNoPoolOfANodeIsDerivedFromAConfigurationWithoutItsSettings(t *testing.T) {
	t.Parallel()
	likeNew2 := &pgxpool.Config{ConnConfig: new(pgx.ConnConfig)}
	_, err := cluster.OpenNode(likeNew2, "node.test", 3)
	require.ErrorContains(t, err, "pgxpool.New or NewWithConfig")
}
