package payload_test

// Decode gives each target the value and the kind of error that json.Unmarshal gives it, except for large integers.

import (
	"database/sql/driver"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase/internal/payload"
)

var errRefused = errors.New("refused")

// ownJSON keeps its input, and refuses true.
type ownJSON struct{ raw string }

func (o *ownJSON) UnmarshalJSON(raw []byte) error {
	if string(raw) == "true" {
		return errRefused
	}
	o.raw += string(raw)
	return nil
}

// ownText keeps its input, and refuses an empty one.
type ownText string

func (o *ownText) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		return errRefused
	}
	*o += ownText(text)
	return nil
}

// ownStream passes the caller's options on to a type that json/v2 refuses.
type ownStream struct{ inner twins }

func (o *ownStream) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(d, &o.inner)
}

type (
	// Inner is exported so that a struct can embed a pointer to it.
	Inner struct {
		A any
		C int `json:"c,omitempty"`
	}
	hiddenInner struct{ C int }
	twins       struct{ Ab, AB int }
	onlyHidden  struct{ hidden int }
	// Loop embeds itself.
	Loop struct {
		*Loop
		A int
	}
	tree struct {
		A []tree
		B *tree `json:"b"`
		C any
	}
)

// leafTypes are the types from which targetType builds others.
var leafTypes = typesOf(
	false, "", 0, int8(0), uint16(0), int64(0), float32(0), 0.0, []byte{}, [2]byte{}, json.Number(""), json.RawMessage{},
	time.Time{}, time.Duration(0), netip.Addr{}, big.Int{}, ownJSON{}, ownText(""), struct{}{}, map[string]any{}, []any{},
	Inner{}, tree{}, struct{ Inner }{}, struct{ *Inner }{}, struct{ hiddenInner }{}, struct{ *hiddenInner }{},
)

// irregularTypes are those that json.Unmarshal tolerates, and that json/v2 refuses or treats differently.
var irregularTypes = append(typesOf(
	twins{}, onlyHidden{hidden: 0}, Loop{}, ownStream{}, func() {}, make(chan int), 0i, struct{ time.Month }{},
	struct {
		Inner
		Other int `json:"C"`
	}{},
), reflect.TypeFor[driver.Value](), reflect.TypeFor[error]())

func typesOf(values ...any) (types []reflect.Type) {
	for _, v := range values {
		types = append(types, reflect.TypeOf(v))
	}
	return types
}

var (
	keyTypes    = typesOf("", "", 0, int8(0), ownText(""), netip.Addr{}, false)
	regularTags = []string{"", "", ",omitempty", ",omitzero", "-", "-,", "k_s", "é"}
	// irregularTags are also those that give two fields the same name.
	irregularTags = []string{",string", ",string", "a", "B", "AB", "'a'", ",omitEmpty", "a,", `a\b`, ",case:strict", ",embed", ",unknown"}
)

// rarely returns true for about one draw in eight. rapid prefers small numbers, so it tests for a large one.
func rarely(t *rapid.T) bool { return rapid.IntRange(0, 7).Draw(t, "rarely") == 7 }

func oneOf[T any](t *rapid.T, values ...T) T { return rapid.SampledFrom(values).Draw(t, "one of") }

func targetType(t *rapid.T, depth int) reflect.Type {
	shape := "leaf"
	if depth > 0 {
		shape = oneOf(t, "struct", "struct", "leaf", "any", "pointer", "slice", "array", "map")
	}
	switch shape {
	case "any":
		return reflect.TypeFor[any]()
	case "pointer":
		return reflect.PointerTo(targetType(t, depth-1))
	case "slice":
		return reflect.SliceOf(targetType(t, depth-1))
	case "array":
		return reflect.ArrayOf(2, targetType(t, depth-1))
	case "map":
		return reflect.MapOf(oneOf(t, keyTypes...), targetType(t, depth-1))
	case "struct":
		var fields []reflect.StructField
		for _, name := range []string{"A", "B", "Ab"}[:oneOf(t, 1, 2, 3)] {
			tag := oneOf(t, regularTags...)
			if rarely(t) {
				tag = oneOf(t, irregularTags...)
			}
			fields = append(fields, reflect.StructField{Name: name, Type: targetType(t, depth-1), Tag: reflect.StructTag(fmt.Sprintf("json:%q", tag))})
		}
		return reflect.StructOf(fields)
	}
	if rarely(t) {
		return oneOf(t, irregularTypes...)
	}
	return oneOf(t, leafTypes...)
}

var (
	// exactNumbers are those that become a json.Number in an interface.
	exactNumbers = []string{string(largeID), "-9007199254740993", "1152921504606846976"}
	someNumbers  = append(strings.Fields(`1 0 -0 300 -1 1.5 1e2 0.1234567890123456789 9007199254740992`), exactNumbers...)
	someStrings  = []string{`"1"`, `""`, `"true"`, `"null"`, `"\"x\""`, `"AQI="`, `"AQ\nID"`, `"é\n\u00e9\ud83d\ude00"`, `"\ud800"`, "\"\xff\"",
		`"127.0.0.1"`, `"2027-01-08T10:00:00+01:00"`, `"2027-01-08T1:00:00Z"`}
	someNames = []string{"A", "a", "B", "b", "Ab", "AB", "ab", "C", "c", "k_s", "K_ſ", "ks", "É", "-", "Month", "1", "01", "300", "", "a/b",
		`\u0041`, "127.0.0.1", "\xff"}
)

// document returns JSON that mostly fits the type. Its objects can repeat a name.
func document(t *rapid.T, target reflect.Type, depth int) string {
	for target.Kind() == reflect.Pointer {
		target = target.Elem()
	}
	kind := target.Kind()
	isText := slices.Contains(typesOf([]byte{}, time.Time{}, netip.Addr{}), target)
	switch {
	case depth == 0:
		kind = oneOf(t, reflect.Invalid, reflect.Int, reflect.String)
	case kind == reflect.Interface || rarely(t):
		target = reflect.TypeFor[[]any]()
		kind = oneOf(t, reflect.Invalid, reflect.Map, reflect.Slice, reflect.Int, reflect.String, reflect.Bool)
	case isText:
		kind = reflect.String
	}
	var parts []string
	switch kind {
	case reflect.Invalid, reflect.Func, reflect.Chan, reflect.Complex128:
		return "null"
	case reflect.Bool:
		return oneOf(t, "true", "false")
	case reflect.String:
		return oneOf(t, someStrings...)
	case reflect.Slice, reflect.Array:
		for range oneOf(t, 1, 2, 3, 0) {
			parts = append(parts, document(t, target.Elem(), depth-1))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case reflect.Map, reflect.Struct:
		for range oneOf(t, 1, 2, 3, 4, 0) {
			name, value := member(t, target)
			parts = append(parts, `"`+name+`": `+document(t, value, depth-1))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}
	return oneOf(t, someNumbers...)
}

// member returns a name for an object, and the type that probably receives its value.
func member(t *rapid.T, target reflect.Type) (name string, value reflect.Type) {
	if target.Kind() != reflect.Struct {
		return oneOf(t, someNames...), target.Elem()
	}
	if target.NumField() == 0 || rarely(t) {
		return oneOf(t, someNames...), reflect.TypeFor[any]()
	}
	f := oneOf(t, reflect.VisibleFields(target)...)
	name, _, _ = strings.Cut(f.Tag.Get("json"), ",")
	if name == "" {
		name = f.Name
	}
	return oneOf(t, name, strings.ToLower(name), strings.ToUpper(name)), f.Type
}

// unmarshalExactly is json.Unmarshal, except that it keeps exactNumbers in an interface.
func unmarshalExactly(raw string, v any) error {
	if !slices.ContainsFunc(exactNumbers, func(n string) bool { return strings.Contains(raw, n) }) {
		return json.Unmarshal([]byte(raw), v)
	}
	keep := func(d *jsontext.Decoder, p any) error {
		target := reflect.ValueOf(p).Elem()
		if target.Kind() != reflect.Interface || target.NumMethod() > 0 || d.PeekKind() != jsontext.KindNumber {
			return errors.ErrUnsupported
		}
		text, err := d.ReadValue()
		var number any = json.Number(text)
		if !slices.Contains(exactNumbers, string(text)) {
			number, err = json.Number(text).Float64()
		}
		target.Set(reflect.ValueOf(number))
		return err
	}
	return jsonv2.Unmarshal([]byte(raw), v, json.DefaultOptionsV1(), jsonv2.WithUnmarshalers(jsonv2.UnmarshalFromFunc(keep)))
}

func requireSameResult(t require.TestingT, raw string, got, want any) {
	err, wantErr := payload.Decode([]byte(raw), got), unmarshalExactly(raw, want)
	about := fmt.Sprintf("%s into %T", raw, got)
	if wantErr == nil {
		require.NoError(t, err, about)
		require.Equal(t, want, got, about)
		return
	}
	require.IsType(t, wantErr, errors.Unwrap(err), about)
	wantMismatch, ok := errors.AsType[*json.UnmarshalTypeError](wantErr)
	if !ok {
		require.EqualError(t, errors.Unwrap(err), wantErr.Error(), about)
		return
	}
	mismatch, _ := errors.AsType[*json.UnmarshalTypeError](err)
	require.Equal(t, wantMismatch.Type, mismatch.Type, about)
	if mismatch.Type != reflect.TypeFor[json.Number]() { // for this type, json.Unmarshal omits the place
		require.Equal(t, wantMismatch.Struct+" "+wantMismatch.Field, mismatch.Struct+" "+mismatch.Field, about)
	}
}

func TestDecodeAgreesWithUnmarshal(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		target := targetType(t, 3)
		for range 20 {
			got, want := reflect.New(target).Interface(), reflect.New(target).Interface()
			if rarely(t) { // the target already has a value
				earlier := document(t, target, 4)
				_, _ = unmarshalExactly(earlier, got), unmarshalExactly(earlier, want)
			}
			raw := document(t, target, 4)
			if rarely(t) {
				raw = oneOf(t, " "+raw+"\n", raw+" 1", raw+"}", raw[:len(raw)/2], "")
			}
			requireSameResult(t, raw, got, want)
		}
	})
}

func TestDecodeToleratesTheTypesThatUnmarshalTolerates(t *testing.T) {
	t.Parallel()
	targets := slices.Clone(irregularTypes)
	for _, tag := range irregularTags {
		tag := reflect.StructTag(fmt.Sprintf("json:%q", tag))
		for _, field := range typesOf(0, []int{}, Inner{}, time.Time{}) {
			targets = append(targets, reflect.StructOf([]reflect.StructField{{Name: "Ab", Type: reflect.TypeFor[int]()}, {Name: "A", Type: field, Tag: tag}}))
		}
	}
	for _, target := range targets {
		for _, raw := range []string{`null`, `{}`, `{"ab": 1}`, `{"a": "1"}`, `{"a": [1]}`, `{"a": {}}`, `{"c": 1, "Month": 1}`, string(largeID)} {
			requireSameResult(t, raw, reflect.New(target).Interface(), reflect.New(target).Interface())
		}
	}
	requireSameResult(t, `{"A": {"ab": 1}}`, &Inner{A: new(twins)}, &Inner{A: new(twins)})
}

// json.Unmarshal would find the error of syntax before it calls the method.
func TestAnOrdinaryPayloadIsReadOnce(t *testing.T) {
	t.Parallel()
	var order struct {
		Inner
		First ownJSON   `json:"first,omitzero"`
		At    time.Time `json:"at"`
		Lines []struct{ Price json.Number }
		Extra map[string]any
	}
	require.EqualError(t, payload.Decode([]byte(`{"first": 1, `), &order), "it is not JSON")
	require.Equal(t, "1", order.First.raw)
}

func TestANumberBeyondFloat64StaysExactInAnInterface(t *testing.T) {
	t.Parallel()
	var v any
	require.NoError(t, payload.Decode([]byte(`1e999`), &v))
	require.Equal(t, json.Number("1e999"), v)
}
