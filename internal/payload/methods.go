package payload

// The methods and the fields that encoding/json uses. The checks of this package do not enter a type with such a method,
// because its fields need not appear in its JSON.

import (
	"encoding"
	"encoding/json"
	"reflect"
)

// jsonV2 reports whether encoding/json is built on encoding/json/v2, which is the default from Go 1.27 on. It then also
// calls MarshalJSONTo, UnmarshalJSONFrom and AppendText. Go 1.26 lacks the types to declare the first two.
var jsonV2 = func() bool {
	_, ok := reflect.TypeFor[*json.Number]().MethodByName("MarshalJSONTo")
	return ok
}()

// hasEncoder reports whether t has a method that encoding/json calls to encode it.
func hasEncoder(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) || hasV2Encoder(t)
}

// hasV2Encoder is hasEncoder for the methods that only encoding/json/v2 calls.
func hasV2Encoder(t reflect.Type) bool {
	if !jsonV2 {
		return false
	}
	_, streams := t.MethodByName("MarshalJSONTo")
	return streams || t.Implements(reflect.TypeFor[encoding.TextAppender]())
}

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
	p := reflect.PointerTo(t)
	if _, streams := p.MethodByName("UnmarshalJSONFrom"); streams && jsonV2 {
		return true
	}
	return p.Implements(reflect.TypeFor[json.Unmarshaler]()) || p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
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
