package sealed_test

// The format, the keys and the errors, without a database. The keys belong to the process, so no test of this package is
// parallel.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/sealed"
)

func TestMain(m *testing.M) {
	bridge.Slack = 20
	pgtest.Main(m)
}

// secret has spaces, so no base64 contains it.
const secret = "12 St James's Square"

var (
	ada     = Letter{"Ada", secret}
	secrets = map[string][]byte{
		"2026":    []byte("0123456789abcdef0123456789abcdef"),
		"eu:2027": []byte("fedcba9876543210fedcba9876543210"),
		"short":   []byte("0123456789abcdef"),
	}
)

// deploy sets the keys with the names, of which the first is current. Without a name, the process has no keys.
func deploy(t testing.TB, names ...string) {
	sealed.ForgetKeys()
	if len(names) == 0 {
		return
	}
	k := sealed.Keys{Current: names[0], ByName: map[string][]byte{}}
	for _, name := range names {
		k.ByName[name] = secrets[name]
	}
	require.NoError(t, sealed.SetKeys(k))
}

func seal[T any](t testing.TB, v T) string {
	raw, err := json.Marshal(sealed.Of(v))
	require.NoError(t, err)
	return string(raw)
}

func opened[T any](t testing.TB, raw string) T {
	var v sealed.Value[T]
	require.NoError(t, json.Unmarshal([]byte(raw), &v), raw)
	return v.Value
}

// examples/sealed of commit 5755e251 has written these values. They must never change.
func TestStoredValuesOpen(t *testing.T) {
	deploy(t, "2026", "eu:2027", "short")
	for _, raw := range []string{
		`"sealed:2026:U6GS58X1rpi45t0XW5uHdAV7SRYtJ9CehvVQVYcxo7zFF+tphHAPWjd4YY4e+nN6gWUD9RheLRA5wcRLw1i87u60gxz3pU6u80y6Goemn4AVGB7299Mospyd+Q=="`,
		`"sealed:eu:2027:jlz/skyOs+ylv1Ayn0g8Jq5SreDQ0SfoxbPw0vUllm2MTUKf1Ay6vb/DHyBEKJG8AfXv5mZ/O5XuuObYxKgozi09T+wFiOHQLbBxao/hUA8jO8VOBdpxrWA62A=="`,
		`"sealed:short:zR8zamO0saG8iVGQFCwDylzbK6xW75guKc/70Vn3J/7bTm6m3Tk7Sc43arz4Fqhq+kxWHm465+of0NTjY8w4OZzvLOBjdxAODSqhu4JWRRs/t3nX8cCAqx7KxQ=="`,
	} {
		require.Equal(t, Letter{"Zoë <Ada>", secret}, opened[Letter](t, raw))
	}
	require.Equal(t, map[string]any{"id": json.Number("1790000000000000001")},
		opened[any](t, `"sealed:2026:SrQvfRUvSXUZ7ro/dx1F1C4zjHdYFMNuX1w0k1AJk77C56CRvs7o6XcPpFmIBWojokmjJgrG"`))
	require.Equal(t, []byte{0, 255}, opened[[]byte](t, `"sealed:2026:tZd+kQUQiHGm3QvRU4a1nRNjFrxN4d0Ffe3OiDUYBvR/Bg=="`))
	require.Nil(t, opened[any](t, `"sealed:2026:L2vmtTgTiW4mLkax7R7DtY2GuYNFbKgh7fg5tTMVu64="`))
}

func TestEachSealHasItsOwnNonceAndOpensAfterARotation(t *testing.T) {
	deploy(t, "2026")
	first, second := seal(t, ada), seal(t, ada)
	require.NotEqual(t, first, second)
	deploy(t, "eu:2027", "2026")
	rotated := seal(t, ada)
	require.Regexp(t, `^"sealed:eu:2027:[A-Za-z0-9+/=]+"$`, rotated)
	for _, raw := range []string{first, second, rotated} {
		require.Equal(t, ada, opened[Letter](t, raw))
	}
}

func TestAPlainValueIsAcceptedEvenWithoutKeys(t *testing.T) {
	deploy(t)
	require.Equal(t, ada, opened[Letter](t, `{"Name": "Ada", "Street": "`+secret+`"}`))
	require.Equal(t, "text", opened[string](t, `"text"`))
	require.Equal(t, map[string]string{"key": "2026", "data": "AAAA"}, opened[map[string]string](t, `{"key": "2026", "data": "AAAA"}`))
}

func TestWritePlainWritesWhatAnOldWorkerReads(t *testing.T) {
	deploy(t, "2026")
	earlier := seal(t, ada)
	require.NoError(t, sealed.SetKeys(sealed.Keys{ByName: secrets, WritePlain: true}))
	require.JSONEq(t, `{"Name": "Ada", "Street": "`+secret+`"}`, seal(t, ada))
	require.Equal(t, ada, opened[Letter](t, earlier))
	_, err := json.Marshal(sealed.Of("sealed: with a kiss"))
	require.ErrorContains(t, err, "must not begin with", "it could not be read again")
}

func TestAValueThatCannotBeOpenedIsNeverTakenAsPlain(t *testing.T) {
	deploy(t, "2026")
	raw := seal(t, ada)
	require.NoError(t, sealed.SetKeys(sealed.Keys{Current: "2026", ByName: map[string][]byte{"2026": secrets["2026"], "copy": secrets["2026"]}}))
	for raw, want := range map[string]string{
		strings.Replace(raw, "2026", "2025", 1):          `the key "2025" is missing`,
		strings.Replace(raw, "2026", "copy", 1):          `the key "copy" does not open the value`,
		strings.Replace(raw, "2026:", "2026:AAAA", 1):    `the key "2026" does not open the value`,
		`"sealed:2026:AAAA"`:                             "damaged",
		`"sealed:2026:?"`:                                "damaged",
		`"sealed:` + strings.Repeat("A", 80) + `"`:       "damaged",
		`"\u0073ealed:` + strings.Repeat("A", 80) + `:"`: "damaged",
	} {
		require.ErrorContains(t, json.Unmarshal([]byte(raw), new(sealed.Value[any])), want, raw)
	}
}

func TestAMissingKeyIsAlsoRecognisedInsideAnotherValue(t *testing.T) {
	deploy(t, "eu:2027")
	inner := json.RawMessage(seal(t, ada))
	deploy(t, "2026")
	err := json.Unmarshal([]byte(seal(t, inner)), new(sealed.Value[sealed.Value[Letter]]))
	require.True(t, payload.NeedsKey(err), "%v", err)
}

func TestSetKeysRefusesAWrongKeyAndKeepsTheOldOnes(t *testing.T) {
	deploy(t, "2026")
	hex := []byte(strings.Repeat("ab", 32))
	for want, k := range map[string]sealed.Keys{
		`Current must be one of the names in ByName, which are []`: {},
		`which are ["2026" "eu:2027" "short"]`:                     {Current: secret, ByName: secrets},
		`the key "short" has 16 bytes, and must have 32`:           {Current: "short", ByName: secrets},
		`the key "hex" has 64 bytes, and must have 32; if it is`:   {Current: "hex", ByName: map[string][]byte{"hex": hex}},
		`the key "unset" has 0 bytes`:                              {Current: "a", ByName: map[string][]byte{"a": secrets["2026"], "unset": nil}},
		`the key "next" has 64 bytes`:                              {WritePlain: true, ByName: map[string][]byte{"next": hex}},
		`the name "\xff": invalid UTF-8`:                           {Current: "\xff", ByName: map[string][]byte{"\xff": secrets["2026"]}},
	} {
		err := sealed.SetKeys(k)
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), secret)
	}
	require.Contains(t, seal(t, ada), "sealed:2026:")
}

func TestSetKeysCopiesTheKeysAndIsSafeWhileValuesAreSealed(t *testing.T) {
	key := bytes.Clone(secrets["2026"])
	require.NoError(t, sealed.SetKeys(sealed.Keys{Current: "2026", ByName: map[string][]byte{"2026": key, "eu:2027": secrets["eu:2027"]}}))
	clear(key)
	var wg sync.WaitGroup
	sealedBy := make([]string, 8)
	for i := range sealedBy {
		wg.Go(func() {
			raw, err := json.Marshal(sealed.Of(i))
			if err != nil {
				t.Error(err)
			}
			sealedBy[i] = string(raw)
		})
	}
	require.NoError(t, sealed.SetKeys(sealed.Keys{Current: "eu:2027", ByName: secrets}))
	wg.Wait()
	for i, raw := range sealedBy {
		require.Equal(t, i, opened[int](t, raw))
	}
}

func TestAValuePrintsAsStars(t *testing.T) {
	deploy(t, "2026")
	v := sealed.Of(ada)
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d"} {
		require.Equal(t, "***", fmt.Sprintf(verb, v))
		require.Equal(t, "***", fmt.Sprintf(verb, &v))
		require.NotContains(t, fmt.Sprintf(verb, struct{ All []sealed.Value[Letter] }{[]sealed.Value[Letter]{v}}), secret)
	}
	var lines bytes.Buffer
	for _, h := range []slog.Handler{slog.NewTextHandler(&lines, nil), slog.NewJSONHandler(&lines, nil)} {
		slog.New(h).Info("printed", "letter", v, "order", struct{ Letter sealed.Value[Letter] }{v})
	}
	require.Contains(t, lines.String(), `letter=***`)
	require.Contains(t, lines.String(), `"letter":"***"`)
	require.NotContains(t, lines.String(), secret)
}

func TestAValueIsSealedWholeOrRefusedWithoutItsContent(t *testing.T) {
	deploy(t, "2026")
	var cycle any
	cycle = &cycle
	for want, v := range map[string]any{
		"$.street is unexported": struct{ street string }{secret},
		"as a string":            &url.URL{User: url.User(secret)},
		"or a cycle":             cycle,
		"look for invalid UTF-8": map[string]string{secret: "\xff"},
		"NaN":                    map[string]float64{secret: math.NaN()},
	} {
		_, err := json.Marshal(sealed.Of(v))
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), secret)
	}
	require.Equal(t, "a\x00b", opened[string](t, seal(t, "a\x00b")))
}

func TestAnErrorOfDecodingDoesNotContainTheValue(t *testing.T) {
	deploy(t, "2026")
	raw := []byte(seal(t, map[string]string{secret: secret}))
	for _, into := range []any{new(sealed.Value[map[string]time.Time]), new(sealed.Value[map[string]int]), new(sealed.Value[map[int]string])} {
		err := json.Unmarshal(raw, into)
		require.ErrorContains(t, err, "sealed: ")
		require.NotContains(t, fmt.Sprintf("%v %#v", err, err), secret)
	}
}

func FuzzOpen(f *testing.F) {
	deploy(f, "2026")
	for _, seed := range []string{seal(f, ada), `"sealed:"`, `"sealed::"`, `{"Name": 1}`, `null`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_ = new(sealed.Value[Letter]).UnmarshalJSON([]byte(text)) // it must not panic
		valid := strings.ToValidUTF8(text, "")
		require.Equal(t, valid, opened[string](t, seal(t, valid)))
	})
}
