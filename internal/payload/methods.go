package payload

// The methods and the fields that encoding/json uses. The checks of this package do not enter a type with such a method,
// because its fields need not appear in its JSON.

import (
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"slices"
)

// The interfaces whose methods encoding/json calls.
var (
	encoders = []reflect.Type{
		reflect.TypeFor[json.Marshaler](), reflect.TypeFor[jsonv2.MarshalerTo](),
		reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextAppender](),
	}
	decoders = []reflect.Type{
		reflect.TypeFor[json.Unmarshaler](), reflect.TypeFor[jsonv2.UnmarshalerFrom](), reflect.TypeFor[encoding.TextUnmarshaler](),
	}
)

// hasEncoder reports whether t has a method that encoding/json calls to encode it.
func hasEncoder(t reflect.Type) bool { return slices.ContainsFunc(encoders, t.Implements) }

// encodesItself reports whether t or a pointer to it has an encoder.
func encodesItself(t reflect.Type) bool {
	if t.Kind() == reflect.Interface {
		return false
	}
	if t.Kind() != reflect.Pointer {
		t = reflect.PointerTo(t)
	}
	return hasEncoder(t)
}

// decodesItself reports whether a pointer to t has a method that encoding/json calls to decode it.
func decodesItself(t reflect.Type) bool {
	return slices.ContainsFunc(decoders, reflect.PointerTo(t).Implements)
}

// embeddedStruct returns the struct that the field embeds, also through a pointer, or nil.
func embeddedStruct(f reflect.StructField) reflect.Type {
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if !f.Anonymous || t.Kind() != reflect.Struct {
		return nil
	}
	return t
}

// isVisible reports whether encoding/json uses the field, or the fields that it embeds.
func isVisible(f reflect.StructField) bool {
	return f.Tag.Get("json") != "-" && (f.IsExported() || embeddedStruct(f) != nil)
}
