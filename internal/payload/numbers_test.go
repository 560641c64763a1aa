package payload_test

import (
	"database/sql/driver"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/payload"
)

const largeID json.Number = "1790000000000000001"

func TestOnlyAnIntegerThatFloat64WouldRoundBecomesANumber(t *testing.T) {
	t.Parallel()
	huge := "1" + strings.Repeat("0", 400)
	earth := "5972" + strings.Repeat("0", 21) // jsonb prints a large float without its exponent
	for text, want := range map[string]any{
		"7":                     7.0,
		"-0.5":                  -0.5,
		"1e30":                  1e30,
		"0.1234567890123456789": 0.1234567890123456789,
		"9007199254740992":      float64(1 << 53),
		"100000000000000000000": 1e20,
		earth:                   5.972e24,
		earth[:24] + "1":        json.Number(earth[:24] + "1"),
		`"9007199254740993"`:    "9007199254740993",
		"9007199254740993":      json.Number("9007199254740993"),
		"-9007199254740993":     json.Number("-9007199254740993"),
		"1152921504606846976":   json.Number("1152921504606846976"), // 2^60 would be encoded with other digits
		"1152921504606847000":   json.Number("1152921504606847000"),
		"18446744073709551615":  json.Number("18446744073709551615"),
		huge:                    json.Number(huge),
	} {
		var alone, beside any
		require.NoError(t, payload.Decode([]byte(text), &alone))
		require.Equal(t, want, alone, text)
		require.NoError(t, payload.Decode([]byte("["+text+", "+string(largeID)+"]"), &beside))
		require.Equal(t, []any{want, largeID}, beside, text)
	}
}

type keepsNumbers struct{ Value any }

func (k *keepsNumbers) UnmarshalJSON(raw []byte) error {
	k.Value = json.Number(raw)
	return nil
}

func TestDecodeReachesEachInterfaceAndChangesNothingElse(t *testing.T) {
	t.Parallel()
	type pair struct{ Large, Small any }
	type all struct {
		pair
		Pointer *pair
		Map     map[string]pair
		Slice   []pair
		Array   [1]pair
		Nested  any
		Null    any
		Typed   int64
		Number  json.Number
		Own     keepsNumbers
		Skipped any `json:"-"`
		Cycle   *all
	}
	text := strings.NewReplacer("PAIR", `{"Large": `+string(largeID)+`, "Small": 1}`, "ID", string(largeID)).Replace(`{
		"Large": ID, "Small": 1, "Pointer": PAIR, "Map": {"a": PAIR, "b": {}}, "Slice": [PAIR], "Array": [PAIR],
		"Nested": {"list": [PAIR]}, "Null": null, "Typed": ID, "Number": 1, "Own": 1}`)
	got := all{Skipped: json.Number("1")}
	got.Cycle = &got
	require.NoError(t, payload.Decode([]byte(text), &got))
	got.Cycle = nil
	p := pair{largeID, 1.0}
	require.Equal(t, all{
		pair: p, Pointer: &p, Map: map[string]pair{"a": p, "b": {}}, Slice: []pair{p}, Array: [1]pair{p},
		Nested: map[string]any{"list": []any{map[string]any{"Large": largeID, "Small": 1.0}}},
		Typed:  1790000000000000001, Number: "1", Own: keepsNumbers{json.Number("1")}, Skipped: json.Number("1"),
	}, got)
}

func TestDecodeFillsANamedInterfaceAndThePointerInAnInterface(t *testing.T) {
	t.Parallel()
	var id int64
	got := struct {
		Named, Small driver.Value
		Filled       any
	}{Filled: &id}
	require.NoError(t, payload.Decode([]byte(`{"Named": `+largeID+`, "Small": 1, "Filled": `+largeID+`}`), &got))
	require.Equal(t, []any{largeID, 1.0, int64(1790000000000000001)}, []any{got.Named, got.Small, id})
}

func TestALargeIntegerHidesNoError(t *testing.T) {
	t.Parallel()
	raw := []byte("[" + largeID + "]")
	require.EqualError(t, payload.Decode(append(raw, '1'), new(any)), "it is not JSON")
	require.ErrorContains(t, payload.Decode(raw, new(map[string]any)), "cannot unmarshal array")
	for _, target := range []any{nil, []any{json.Number("1")}, (*any)(nil)} {
		require.ErrorAs(t, payload.Decode(raw, target), new(*json.InvalidUnmarshalError))
	}
}

func BenchmarkDecodeOfATypedPayload(b *testing.B) {
	type order struct {
		ID    int64
		Email string
	}
	raw := []byte(`{"ID": ` + largeID + `, "Email": "ada@example.org"}`)
	for name, decode := range map[string]func([]byte, any) error{"Decode": payload.Decode, "Unmarshal": json.Unmarshal} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := decode(raw, new(order)); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
