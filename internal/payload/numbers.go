package payload

// encoding/json decodes each number in an interface as a float64, which turns a 64-bit id into another one. Decode keeps
// such an integer as a json.Number. Only a type with an interface, and a text with a long number, need that work.

import (
	"bytes"
	"encoding/json"
	"math"
	"reflect"
	"strconv"
	"strings"
	"sync"
)

// exactDigits is the length up to which a float64 holds all integers.
const exactDigits = 15

// unmarshal is json.Unmarshal, except for the integers that it would round.
func unmarshal(raw []byte, v any) error {
	mayRound := v != nil && hasInterface(reflect.TypeOf(v)) && hasLongDigits(raw)
	if !mayRound || !json.Valid(raw) { // a Decoder would ignore text after the value
		return json.Unmarshal(raw, v)
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	err := d.Decode(v)
	numberWalk{}.value(reflect.ValueOf(v))
	return err
}

func hasLongDigits(raw []byte) bool {
	digits := 0
	for _, ch := range raw {
		if ch < '0' || ch > '9' {
			digits = 0
			continue
		}
		digits++
		if digits > exactDigits {
			return true
		}
	}
	return false
}

var interfaceTypes sync.Map // the results of hasInterface, by their reflect.Type

// hasInterface reports whether encoding/json can reach an interface in a value of the type.
func hasInterface(t reflect.Type) bool {
	has, ok := interfaceTypes.Load(t)
	if !ok {
		has = reachesInterface(t, map[reflect.Type]bool{})
		interfaceTypes.Store(t, has)
	}
	return has.(bool)
}

func reachesInterface(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] || decodesItself(t) {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Interface:
		return true
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return reachesInterface(t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			if isVisible(f) && reachesInterface(f.Type, seen) {
				return true
			}
		}
	}
	return false
}

// A numberWalk turns the json.Numbers in interfaces into float64, except those that this would round. It enters each
// pointer, map and slice once, because the caller's value may have had a cycle before the decoding.
type numberWalk map[walkVisit]bool

func (w numberWalk) value(v reflect.Value) {
	if !v.IsValid() || !hasInterface(v.Type()) || w.repeats(v) {
		return
	}
	switch v.Kind() {
	case reflect.Interface:
		if v.Elem().IsValid() && v.Elem().Type() == reflect.TypeFor[json.Number]() {
			setFloat(v)
		} else {
			w.value(v.Elem())
		}
	case reflect.Pointer:
		w.value(v.Elem())
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			w.value(v.Index(i))
		}
	case reflect.Map:
		element := reflect.New(v.Type().Elem()).Elem() // the map's own elements cannot be set
		for it := v.MapRange(); it.Next(); {
			element.SetIterValue(it)
			w.value(element)
			v.SetMapIndex(it.Key(), element)
		}
	case reflect.Struct:
		for f, fv := range v.Fields() {
			if isVisible(f) {
				w.value(fv)
			}
		}
	}
}

// repeats reports whether the walk has entered v before.
func (w numberWalk) repeats(v reflect.Value) bool {
	if v.Kind() != reflect.Pointer && v.Kind() != reflect.Map && v.Kind() != reflect.Slice {
		return false
	}
	here := visitOf(v)
	seen := w[here]
	w[here] = true
	return seen
}

// setFloat replaces the json.Number in the interface v with a float64, unless that loses the number.
func setFloat(v reflect.Value) {
	text := v.Elem().String()
	f, err := strconv.ParseFloat(text, 64)
	if err == nil && !rounds(text, f) && v.CanSet() && v.NumMethod() == 0 {
		v.Set(reflect.ValueOf(f))
	}
}

// rounds reports whether text is an integer that f does not preserve. f must be encoded with its digits: a float64 holds
// 2^60, but JSON prints it as 1152921504606847000. If text can be an id of 64 bits, f must also have its exact value.
// A larger number is probably a float such as 5.972e24, which jsonb prints as an integer.
func rounds(text string, f float64) bool {
	if len(text) <= exactDigits || strings.ContainsAny(text, ".eE") {
		return false
	}
	changesID := math.Abs(f) <= math.MaxUint64 && strconv.FormatFloat(f, 'f', 0, 64) != text
	return changesID || strconv.FormatFloat(f, 'f', -1, 64) != text
}
