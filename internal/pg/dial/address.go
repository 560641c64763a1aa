package dial

import (
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/jackc/pgx/v5/pgxpool"
)

// The address of a database contains a password. pgx reads each text without one of its two schemes as key=value pairs,
// and sends unknown keys to the default server, which quotes them in its error and its log. The parser's own errors can
// also contain the password. So each address passes Parse, whose errors are constant.

// The errors of Parse. Each continues a sentence that begins with the name of the setting.
var (
	ErrForm = errors.New("is neither a URL of PostgreSQL nor key=value pairs. " +
		"Remove any quotes around it, and use the scheme postgres or postgresql")
	errEscaping = errors.New("can't be parsed as a URL of PostgreSQL or as key=value pairs. " +
		"Does a character in the password need escaping? In a URL, write %40 for @, %2F for / and %25 for %")
	errTLS = errors.New("has an unknown sslmode, or names a certificate or a key that can't be read. " +
		"The modes are disable, allow, prefer, require, verify-ca and verify-full")
)

const parameter = `[A-Za-z_][\w.$]*`

var (
	parameterName = regexp.MustCompile(`^` + parameter + `$`)
	firstPair     = regexp.MustCompile(`^` + parameter + `\s*=`)
)

// Parse returns the configuration for an address, which can have the parameters of a pool. It sends nothing, and its
// errors contain no part of the address.
func Parse(address string) (*pgxpool.Config, error) {
	// A file of secrets or of variables often leaves a line ending. A blank at the end can belong to the last value.
	address = strings.TrimRight(strings.TrimLeftFunc(address, unicode.IsSpace), "\r\n")
	if !isURL(address) && !firstPair.MatchString(address) {
		return nil, ErrForm
	}
	if splitsPassword(address) {
		return nil, errEscaping
	}
	config, err := pgxpool.ParseConfig(address)
	if err != nil {
		return nil, cause(address)
	}
	for name, value := range config.ConnConfig.RuntimeParams {
		if isURL(strings.TrimLeft(value, `"`)) { // the address has kept the name of its variable
			return nil, ErrForm
		}
		if !parameterName.MatchString(name) { // it can be a part of the password
			return nil, errEscaping
		}
	}
	return config, nil
}

// Misreads reports whether pgx has taken a URL, with its password, for the name of a parameter.
func Misreads(pool *pgxpool.Pool) bool {
	defer func() { _ = recover() }() // a pool that its constructor has not made has no configuration
	for name := range pool.Config().ConnConfig.RuntimeParams {
		if strings.Contains(name, "://") {
			return true
		}
	}
	return false
}

func isURL(address string) bool {
	return strings.HasPrefix(address, "postgres://") || strings.HasPrefix(address, "postgresql://")
}

// splitsPassword reports whether a part of the password would be mistaken for the host. That happens if the password
// contains an unescaped @ or /, because either character ends it too early. The real @ then remains in the host or in
// the path.
func splitsPassword(address string) bool {
	if !isURL(address) {
		return false
	}
	_, rest, _ := strings.Cut(address, "://")
	if i := strings.IndexAny(rest, "@/"); i >= 0 && rest[i] == '@' {
		rest = rest[i+1:]
	}
	place, _, _ := strings.Cut(rest, "?")
	return strings.Contains(place, "@")
}

// cause returns the error for an address that pgx rejects. If pgx accepts it without TLS, those settings are the cause.
func cause(address string) error {
	for _, file := range []string{"sslrootcert", "sslcert", "sslkey"} {
		address = With(address, file, "")
	}
	if _, err := pgxpool.ParseConfig(With(address, "sslmode", "disable")); err == nil {
		return errTLS
	}
	return errEscaping
}

// With returns the address with another value for a parameter. The value must not contain a quote or a backslash.
func With(address, name, value string) string {
	if !isURL(address) {
		return address + " " + name + "='" + value + "'"
	}
	base, query, _ := strings.Cut(address, "?")
	pairs := slices.DeleteFunc(strings.Split(query, "&"), func(p string) bool { return p == "" || strings.HasPrefix(p, name+"=") })
	pairs = append(pairs, name+"="+strings.ReplaceAll(url.QueryEscape(value), "+", "%20"))
	return base + "?" + strings.Join(pairs, "&")
}
