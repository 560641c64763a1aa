package payload

// encoding/json encodes the content of any interface, but decodes nothing except null into an interface with methods. So
// a value can be stored although no handler of its type can read it. Only a typed call knows the reader's type, and only
// the value shows whether such a field is nil.

import (
	"encoding/json"
	"errors"
	"reflect"
	"sync"
)

// Typed returns v for Encode. If a reader of the type T could not decode v because of an interface, it returns a value
// that Encode refuses.
func Typed[T any](v T) any {
	if !interfacesWithMethods.in(reflect.TypeFor[T]()) {
		return v
	}
	raw, reason := Encode(v, 0)
	if reason != "" { // the caller's Encode repeats it
		return v
	}
	if err := Decode(raw, new(T)); mayConcernInterface(err) {
		return refused("its own type cannot decode it: " + err.Error() + "; replace the interface with a concrete type, " +
			"or, for a message of Protocol Buffers, " + protobufAdvice)
	}
	return v
}

// mayConcernInterface reports false for nil, and for the error of a type's own method, which may work only in a worker.
// The error of a sealed value hides its cause.
func mayConcernInterface(err error) bool {
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return mismatch.Type != nil && mismatch.Type.Kind() == reflect.Interface
	}
	_, hidden := errors.AsType[*SealError](err)
	return hidden
}

// A refused value contains the reason why it must not be stored.
type refused string

// MarshalJSON keeps the reason from becoming a payload if the user encodes an item.
func (r refused) MarshalJSON() ([]byte, error) { return nil, errors.New(string(r)) }

var interfacesWithMethods = typeSearch{wanted: func(t reflect.Type) bool { return t.Kind() == reflect.Interface && t.NumMethod() > 0 }}

// A typeSearch finds types among those that encoding/json visits when it decodes a value.
type typeSearch struct {
	wanted  func(reflect.Type) bool
	results sync.Map // from reflect.Type to bool
}

// in reports whether t is or contains a wanted type.
func (s *typeSearch) in(t reflect.Type) bool {
	found, ok := s.results.Load(t)
	if !ok {
		found = s.visit(t, map[reflect.Type]bool{})
		s.results.Store(t, found)
	}
	return found.(bool)
}

func (s *typeSearch) visit(t reflect.Type, seen map[reflect.Type]bool) bool {
	if s.wanted(t) {
		return true
	}
	opaque := decodesItself(t) && !IsSealed(t)
	if seen[t] || opaque {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return s.visit(t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			if isVisible(f) && s.visit(f.Type, seen) {
				return true
			}
		}
	}
	return false
}
