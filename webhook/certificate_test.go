package webhook_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/webhook"
)

// rejection returns the error of a request to a server whose certificate is self-signed.
func rejection(t *testing.T, template *x509.Certificate, trusted bool) *webhook.DeliveryError {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	roots := x509.NewCertPool()
	if trusted {
		parsed, err := x509.ParseCertificate(der)
		require.NoError(t, err)
		roots.AddCert(parsed)
	}
	origin := serveTLS(t, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}}, thanks)
	_, err = post(t, newClient(t, webhook.ClientOptions{Allow: loopback, TLS: &tls.Config{RootCAs: roots}}), origin)
	return requireCode(t, err, "tls", false)
}

func TestARejectedCertificateNamesItsFault(t *testing.T) {
	t.Parallel()
	here, tomorrow := []net.IP{localhost.AsSlice()}, time.Now().Add(24*time.Hour)
	for want, c := range map[string]struct {
		template x509.Certificate
		trusted  bool
	}{
		"the certificate has expired":         {x509.Certificate{NotAfter: time.Now().Add(-time.Hour), IPAddresses: here}, true},
		"the certificate is for another name": {x509.Certificate{NotAfter: tomorrow, DNSNames: []string{"other.example"}}, true},
		"the certificate's issuer is unknown": {x509.Certificate{NotAfter: tomorrow, IPAddresses: here}, false},
	} {
		require.ErrorContains(t, rejection(t, &c.template, c.trusted), "webhook: tls: "+want)
	}
}

func TestACertificateForClientsIsNotCalledExpired(t *testing.T) {
	t.Parallel()
	require.Empty(t, rejection(t, &x509.Certificate{
		NotAfter: time.Now().Add(24 * time.Hour), IPAddresses: []net.IP{localhost.AsSlice()},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, true).Detail)
}
