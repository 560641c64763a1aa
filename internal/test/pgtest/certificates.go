package pgtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgserver"
)

// A Certificate is a pair of files. It is its own authority, and is valid for the role postgres and for 127.0.0.1.
type Certificate struct{ Cert, Key string }

// Parameters returns the part of an address that presents the certificate.
func (c Certificate) Parameters() string {
	return fmt.Sprintf(" sslcert='%s' sslkey='%s'", c.Cert, c.Key)
}

// NewCertificate returns a certificate that no server trusts yet.
func NewCertificate(t testing.TB) Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "postgres"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true,
	}
	public, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	dir := t.TempDir()
	c := Certificate{Cert: filepath.Join(dir, "cert.pem"), Key: filepath.Join(dir, "key.pem")}
	require.NoError(t, os.WriteFile(c.Cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: public}), 0o600))
	require.NoError(t, os.WriteFile(c.Key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600))
	return c
}

// ServerWithCertificate is Server for one that presents the certificate, and demands it of each client on TCP.
func ServerWithCertificate(t testing.TB, c Certificate) *pgserver.Server {
	s := Server(t, pgserver.Config{})
	conn, err := pgx.Connect(t.Context(), s.URL("postgres"))
	require.NoError(t, err)
	exec := func(sql string) {
		_, err := conn.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	write := func(name, text string) { // the server's user must own the key
		exec(fmt.Sprintf(`copy (select string_to_table('%s', e'\n')) to program 'umask 077; cat > %s'`, text, name))
	}
	for name, source := range map[string]string{"server.crt": c.Cert, "server.key": c.Key} {
		text, err := os.ReadFile(source)
		require.NoError(t, err)
		write(name, string(text))
	}
	write("pg_hba.conf", "local all all trust\nhostssl all all 127.0.0.1/32 cert")
	exec(`alter system set ssl = on`)
	exec(`alter system set ssl_ca_file = 'server.crt'`)
	require.NoError(t, conn.Close(t.Context()))
	require.NoError(t, s.Restart("fast"))
	return s
}
