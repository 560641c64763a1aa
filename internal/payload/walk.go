package payload

// json.Marshal replaces each byte that is not UTF-8 with U+FFFD and returns no error. If its output contains U+FFFD,
// the walk visits the Go value as encoding/json does, to distinguish a lost byte from a real U+FFFD and from an escape
// in a RawMessage. The invariant: the walk checks every string that was encoded. It may check others as well, so it can
// only be too strict.

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"
)

// hiddenFault searches v for faults that json.Marshal does not report, or reports without their place: strings with
// invalid UTF-8, NaN, and channels. Marshal writes the U+FFFD of a bad byte as the escape \ufffd or, from Go 1.27
// on, as itself. A json.RawMessage can contain the same escape, so only the value can decide.
// hiddenFault also visits fields that are shadowed by another field of the same name. The output of a MarshalJSON
// method cannot be checked: an escaped \ufffd in it is rejected, unless the value is a byte slice and returns its own
// bytes, as RawMessage does.
func hiddenFault(v any) (reason string) {
	defer reportPanic(&reason)
	w := valueWalk{seen: map[walkVisit]bool{}}
	why := w.value(reflect.ValueOf(v), 0)
	if why == "" {
		return ""
	}
	if over := len(why) - maxReason; over > 0 { // the end of a long path is more useful than its beginning
		why = "…" + strings.ToValidUTF8(why[over:], "")
	}
	return "$" + why
}

// A valueWalk visits a value as encoding/json does. Its methods return the rest of the path and the fault, or "".
type valueWalk struct{ seen map[walkVisit]bool }

// A walkVisit is a pointer, map or slice that has been visited. It also ends cycles.
type walkVisit struct {
	p   uintptr
	len int
	t   reflect.Type
}

func visitOf(v reflect.Value) walkVisit {
	visit := walkVisit{p: v.Pointer(), t: v.Type()}
	if v.Kind() == reflect.Slice {
		visit.len = v.Len()
	}
	return visit
}

// value checks one value in the order of encoding/json: first its methods, then its kind. It also reports the faults
// that json.Marshal finds itself, because the walk knows their place.
func (w *valueWalk) value(v reflect.Value, depth int) string {
	if !v.IsValid() {
		return ""
	}
	if depth > 10*maxNesting { // for example a list of pointers
		return " is nested too deeply"
	}
	if why, done := selfEncoded(v); done {
		return why
	}
	switch v.Kind() {
	case reflect.String:
		if v.Type() == reflect.TypeFor[json.Number]() {
			return badLiteral(json.Number(v.String()))
		}
		return badUTF8([]byte(v.String()))
	case reflect.Float32, reflect.Float64:
		if f := v.Float(); math.IsNaN(f) || math.IsInf(f, 0) {
			return fmt.Sprintf(" is %v, which JSON can't hold", f)
		}
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return fmt.Sprintf(" is a %s, which JSON can't hold", v.Type())
	case reflect.Struct:
		return w.fields(v, depth)
	case reflect.Interface:
		return w.value(v.Elem(), depth+1)
	case reflect.Pointer, reflect.Map, reflect.Slice, reflect.Array:
		return w.contents(v, depth)
	}
	return ""
}

// contents visits the values inside a value. It enters each pointer, map and slice once, so a value that is shared a
// thousand times costs no more than one.
func (w *valueWalk) contents(v reflect.Value, depth int) string {
	if v.Kind() != reflect.Array {
		here := visitOf(v)
		if v.IsNil() || w.seen[here] {
			return ""
		}
		w.seen[here] = true
	}
	switch v.Kind() {
	case reflect.Pointer:
		return w.value(v.Elem(), depth+1)
	case reflect.Map:
		for it := v.MapRange(); it.Next(); {
			if why := badMapKey(it.Key()); why != "" {
				return why
			}
			if why := w.value(it.Value(), depth+1); why != "" {
				return fmt.Sprintf("[%.60q]%s", fmt.Sprint(it.Key()), why)
			}
		}
	default:
		if v.Type().Elem() == reflect.TypeFor[byte]() {
			break // numbers or base64
		}
		for i := range v.Len() {
			if why := w.value(v.Index(i), depth+1); why != "" {
				return "[" + strconv.Itoa(i) + "]" + why
			}
		}
	}
	return ""
}

// fields visits the fields that can be encoded. The fields of an embedded struct without a name in its tag belong to
// the outer struct, whatever methods the embedded one has, and even if its type is not exported.
func (w *valueWalk) fields(v reflect.Value, depth int) string {
	for f, fv := range v.Fields() {
		if !isVisible(f) {
			continue
		}
		visit := w.value
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name == "" && embeddedStruct(f) != nil {
			visit = w.embedded
		}
		if why := visit(fv, depth+1); why != "" {
			return "." + f.Name + why
		}
	}
	return ""
}

// embedded visits the fields of a struct, or of a pointer to one. The visit of a pointer has the length -1, because
// elsewhere the same pointer is checked by its methods.
func (w *valueWalk) embedded(v reflect.Value, depth int) string {
	if v.Kind() == reflect.Pointer {
		here := walkVisit{p: v.Pointer(), len: -1, t: v.Type()}
		if v.IsNil() || w.seen[here] {
			return ""
		}
		w.seen[here] = true
		v = v.Elem()
	}
	return w.fields(v, depth)
}

// selfEncoded checks a value that encodes itself. For all other values, done is false. It calls the value's method once
// more.
func selfEncoded(v reflect.Value) (why string, done bool) {
	nilPointer := v.Kind() == reflect.Pointer && v.IsNil()
	if !v.CanInterface() || v.Kind() == reflect.Interface || nilPointer {
		return "", false
	}
	own := reflect.Indirect(v)
	if v.Kind() != reflect.Pointer && v.CanAddr() {
		v = v.Addr()
	}
	switch m := v.Interface().(type) {
	case json.Marshaler:
		out, err := m.MarshalJSON()
		if err != nil {
			return ": " + Storable(ErrorText(err), maxReason/2), true
		}
		c := jsonCheck{b: out}
		if _, fault := c.run(); fault != "" {
			return ": " + fault, true
		}
		if c.escaped && !(own.Kind() == reflect.Slice && own.Type().Elem().Kind() == reflect.Uint8 && bytes.Equal(own.Bytes(), out)) {
			return `: its MarshalJSON wrote \ufffd, which cannot be distinguished from invalid UTF-8 that was replaced`, true
		}
		return "", true
	case encoding.TextMarshaler:
		out, err := m.MarshalText()
		if err != nil {
			return ": " + Storable(ErrorText(err), maxReason/2), true
		}
		return badUTF8(out), true
	}
	_, number := own.Interface().(json.Number)
	if !number && hasV2Encoder(v.Type()) {
		return "", true // these methods cannot be called in Go 1.26, so their output is trusted
	}
	return "", false
}

// badMapKey checks the text that encoding/json makes of a key: the string itself, or the result of its MarshalText.
func badMapKey(k reflect.Value) string {
	text := k.String() // "<T Value>" if it is not a string
	if m, ok := k.Interface().(encoding.TextMarshaler); ok && k.Kind() != reflect.String && !(k.Kind() == reflect.Pointer && k.IsNil()) {
		out, err := m.MarshalText()
		if err != nil {
			return " has a key with the error " + Storable(ErrorText(err), maxReason/2)
		}
		text = string(out)
	}
	if !utf8.ValidString(text) {
		return " has a key with " + notUTF8
	}
	return ""
}

func badLiteral(n json.Number) string {
	if _, err := json.Marshal(n); err != nil {
		return " is a json.Number that holds no number"
	}
	return ""
}

func badUTF8(text []byte) string {
	if utf8.Valid(text) {
		return ""
	}
	return " holds " + notUTF8
}
