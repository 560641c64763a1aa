package pg_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg/dial"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestEachConnectionOfAWorkerPresentsThePoolsCertificate(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	certificate := pgtest.NewCertificate(t)
	stranger := pgtest.NewCertificate(t)
	server := pgtest.ServerWithCertificate(t, certificate)
	bare := fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres", server.Port())
	_, err := pgx.Connect(t.Context(), bare)
	require.ErrorContains(t, err, "requires a valid client certificate")

	pool, err := pgxpool.New(t.Context(), bare+certificate.Parameters()+" sslmode=verify-full sslrootcert="+certificate.Cert)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	r := harness.NewRigOn(t, pool)
	require.NoError(t, r.Q.Migrate(t.Context()))

	for _, address := range []string{"", bare} {
		w := r.Sleeper(&rebase.WorkerOptions{ListenURL: address}, "mail")
		id := harness.One(t)(r.Elsewhere(rebase.Always).Enqueue(t.Context(), "mail", nil, nil))
		w.Starts(id)
		r.Ends(id, rebase.StatusSucceeded)
		require.NoError(t, w.Stop())
	}

	for parameters, connects := range map[string]bool{
		" sslmode=allow":                                true,
		" sslmode=verify-ca":                            true,
		" sslmode=verify-full":                          true,
		" sslmode=verify-full host=localhost,127.0.0.1": true,
		// The address's own settings apply.
		" sslmode=verify-full host=localhost":             false,
		" sslmode=verify-ca sslrootcert=" + stranger.Cert: false,
		stranger.Parameters():                             false,
	} {
		conn, err := dial.At(pool, bare+parameters)(t.Context())
		require.Equal(t, connects, err == nil, "%s: %v", parameters, err)
		if connects {
			require.NoError(t, conn.Close(t.Context()))
		}
	}
}
