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
		public, private, err := ed25519.GenerateKey(nil)
		require.NoError(t, err)
		der, err := x509.CreateCertificate(rand.Reader, &c.template, &c.template, public, private)
		require.NoError(t, err)
		roots := x509.NewCertPool()
		if c.trusted {
			parsed, err := x509.ParseCertificate(der)
			require.NoError(t, err)
			roots.AddCert(parsed)
		}
		origin := serveTLS(t, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}}, thanks)
		_, err = post(t, newClient(t, webhook.ClientOptions{Allow: loopback, TLS: &tls.Config{RootCAs: roots}}), origin)
		require.ErrorContains(t, requireCode(t, err, "tls", false), "webhook: tls: "+want)
	}
}
