package payload

// The errors of decoders quote their input: numbers, times, and whatever a type's own method puts into its error. Our
// errors are logged and stored, and people who may not see values can see them. The invariant: the text of an error of
// Decode consists of constants and of names from the program, and contains nothing from the data.

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// Decode is json.Unmarshal for a payload or another stored value. In an interface, an integer that a float64 would round
// becomes a json.Number. The text of the error does not quote the value. It wraps the decoder's own error, which may
// quote it.
func Decode(raw []byte, v any) error {
	err := unmarshal(raw, v)
	if err == nil {
		return nil
	}
	method, _ := err.(*methodError) // errors.AsType would call methods of the user
	if method != nil {
		err = method.Err
	}
	return &decodeError{text: decodeFault(err, method, raw, reflect.TypeOf(v)), err: err}
}

// RefuseNull returns an error if raw is null, and Decode would take it for the zero of a number, a string or a bool. A
// pointer, a struct and a type with its own decoder can give null a meaning.
func RefuseNull[T any](raw []byte) error {
	if string(raw) != "null" {
		return nil
	}
	t := reflect.TypeFor[T]()
	for t.Kind() == reflect.Struct && IsSealed(t) {
		t = t.Field(0).Type
	}
	plain := t.Kind() <= reflect.Float64 || t.Kind() == reflect.String
	if !plain || decodesItself(t) {
		return nil
	}
	return fmt.Errorf("it is null, but the handler needs a value of type %s; enqueue a value, or declare the payload as a pointer", t)
}

type decodeError struct {
	text string
	err  error
}

func (e *decodeError) Error() string { return e.text }
func (e *decodeError) Unwrap() error { return e.err }

// decodeFault describes the error of decoding raw into a value of the type target. method may be nil.
func decodeFault(err error, method *methodError, raw []byte, target reflect.Type) (text string) {
	text = fmt.Sprintf("its type has rejected it with a %T", err)
	defer func() { _ = recover() }() // in a method of the user's error or type
	if e, ok := errors.AsType[*SealError](err); ok {
		return e.Text
	}
	if e, ok := errors.AsType[*json.InvalidUnmarshalError](err); ok {
		return e.Error()
	}
	if !json.Valid(raw) {
		return "it is not JSON"
	}
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && e.Type != nil {
		plain := json.UnmarshalTypeError{Value: jsonKind(e.Value), Type: e.Type, Struct: e.Struct, Field: declaredPath(e.Field, target)}
		return plain.Error()
	}
	err = unwrapped(err)
	for target.Kind() == reflect.Pointer {
		target = target.Elem()
	}
	if method == nil { // json.Unmarshal, which decodes the irregular types, does not report the place
		method, _ = unmarshalOnce(raw, reflect.New(target).Interface()).(*methodError)
	}
	if method != nil && method.JSONPointer != "" {
		field := declaredPath(dotted(method.JSONPointer), target)
		return fmt.Sprintf("the field %s of type %s has rejected its value with a %T", field, method.GoType, err)
	}
	return fmt.Sprintf("the type %s has rejected the value with a %T", target, err)
}

// wrapperType is the type of the errors of fmt.Errorf with %w. Its name does not help the reader.
var wrapperType = reflect.TypeOf(fmt.Errorf("%w", errors.ErrUnsupported))

// unwrapped returns the first error in err's chain that is not of wrapperType.
func unwrapped(err error) error {
	for reflect.TypeOf(err) == wrapperType && errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err
}

// jsonKind returns the kind in a description such as "number 1.5". A type's own method can write anything there.
func jsonKind(description string) string {
	kind, _, _ := strings.Cut(description, " ")
	if slices.Contains([]string{"array", "bool", "null", "number", "object", "string"}, kind) {
		return kind
	}
	return "the value"
}

// declaredPath replaces each part of a path that is not the name of a field in t. A path also contains the keys
// of maps.
func declaredPath(path string, t reflect.Type) string {
	if path == "" {
		return ""
	}
	names := appendFieldNames(nil, t, map[reflect.Type]bool{})
	parts := strings.Split(path, ".")
	for i, part := range parts {
		parts[i] = "…"
		if at := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, part) }); at >= 0 {
			parts[i] = names[at]
		}
	}
	return strings.Join(parts, ".")
}

// appendFieldNames appends the JSON names of the fields in t and in the types that t contains.
func appendFieldNames(names []string, t reflect.Type, seen map[reflect.Type]bool) []string {
	if seen[t] {
		return names
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return appendFieldNames(names, t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			names = append(names, jsonName(f))
			names = appendFieldNames(names, f.Type, seen)
		}
	}
	return names
}

func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return cmp.Or(name, f.Name)
}
