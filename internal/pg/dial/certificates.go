package dial

import (
	"cmp"
	"crypto/tls"
	"reflect"
	"regexp"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// pgx reads the files of sslcert and sslkey at each connect. It keeps their names in a private field of
// pgconn.Config, for the address of each tls.Config. Only Config.Copy passes them on. So a certificate cannot move to
// another configuration. Instead, the other settings must move to the configuration that has the certificate.

// CopySettings copies the exported fields, including those that later versions of pgx and Go add.
func CopySettings[T pgconn.Config | tls.Config](to, from *T) {
	target := reflect.ValueOf(to).Elem()
	for field, value := range reflect.ValueOf(from).Elem().Fields() {
		if field.IsExported() {
			target.FieldByIndex(field.Index).Set(value)
		}
	}
}

// namesFiles matches an address that has a client certificate, or a service that may have one.
var namesFiles = regexp.MustCompile(`\b(sslcert|service)\s*=`)

// certify adds the pool's client certificate, authorities and check to a configuration that has none.
func certify(cc, pool *pgx.ConnConfig) {
	model := firstTLS(&pool.Config)
	if model == nil {
		return
	}
	for _, route := range routes(&cc.Config) {
		complete(route.TLSConfig, model)
	}
	if namesFiles.MatchString(pool.ConnString()) && !namesFiles.MatchString(cc.ConnString()) {
		cc.Config = *withFilesOf(pool.Config, &cc.Config)
	}
}

// complete is certify for the settings that a tls.Config contains. c may be nil.
func complete(c, model *tls.Config) {
	if c == nil {
		return
	}
	if c.Certificates == nil && c.GetClientCertificate == nil {
		c.Certificates = model.Certificates
		c.GetClientCertificate = model.GetClientCertificate
	}
	if c.RootCAs == nil {
		c.RootCAs = model.RootCAs
	}
	c.VerifyConnection = model.VerifyConnection
}

// withFilesOf returns a configuration with the settings of c, and the certificate files of the pool.
func withFilesOf(pool pgconn.Config, c *pgconn.Config) *pgconn.Config {
	certified := firstTLS(&pool)
	CopySettings(&pool, c.Copy())
	if pool.TLSConfig != nil {
		pool.TLSConfig = certified
	}
	for _, f := range pool.Fallbacks {
		if f.TLSConfig != nil {
			f.TLSConfig = certified
		}
	}
	merged := pool.Copy() // gives each route a tls.Config of its own, with the files
	wanted := routes(c)
	for i, route := range routes(merged) {
		if route.TLSConfig != nil {
			CopySettings(route.TLSConfig, wanted[i].TLSConfig)
		}
	}
	return merged
}

// routes returns the first host of a configuration, and its fallbacks.
func routes(c *pgconn.Config) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}

// firstTLS returns nil if no route uses TLS.
func firstTLS(c *pgconn.Config) (first *tls.Config) {
	for _, route := range routes(c) {
		first = cmp.Or(first, route.TLSConfig)
	}
	return first
}
