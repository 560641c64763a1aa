package payload

// json.Marshal has no limit: it needs several times the size of its result, and a small value with shared parts can
// have an enormous result. So a value is measured first, without a copy and without a call of its methods. The
// invariant: the measured size is never larger than the JSON, so no value that fits is rejected. A part that may be
// left out, or that encodes itself, counts as empty. The exact check follows the encoding. The
// measure also finds the losses that depend on the value, which Emptied cannot see in its type.

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"
)

// LeastSize returns a lower bound of the length of the result of Encode. If fits is false, Encode rejects v.
func LeastSize(v any, limit int) (size int, fits bool) {
	if raw, ok := v.(json.RawMessage); ok {
		return len(raw), countedSize(raw, 0, limit) <= int64(sizeLimit(limit))
	}
	m := measured(v, limit, maxNesting)
	return m.size, !m.exceeded()
}

// TooLarge returns the reason why the JSON of v cannot fit the limit, or "" if it may fit.
func TooLarge(v any, limit int) (reason string) {
	m := measured(v, limit, maxNesting)
	return m.excess(v)
}

func measured(v any, limit, levels int) measure {
	m := measure{limit: sizeLimit(limit), levels: levels}
	m.untyped(v, 0)
	return m
}

// excess returns the reason why v, which m has measured, is too large or too deep, or "".
func (m *measure) excess(v any) (reason string) {
	switch {
	case m.tooDeep:
		return fmt.Sprintf("nesting deeper than %d, or a cycle, in a %.100s", m.levels, reflect.TypeOf(v))
	case m.exceeded():
		return "at least " + overSize(int64(m.size), m.limit, "")
	}
	return ""
}

// A measure adds up the parts of a value until they exceed a limit. The depth of a part is the number of arrays and
// objects around it.
type measure struct {
	limit, levels int
	size          int
	tooDeep       bool

	// The reasons to refuse a value with such a part, or "".
	lost    string // the user of a URL, or a broken seal
	message string // a message of Protocol Buffers that hides its data
}

func (m *measure) exceeded() bool { return m.tooDeep || m.size > m.limit }

// enter counts the punctuation of an array or an object, and reports whether to measure its contents. A value that is
// only a little too deep is left to the exact check, which names the place.
func (m *measure) enter(punctuation, depth int) bool {
	m.size += punctuation
	if depth > m.levels+maxNesting {
		m.tooDeep = true
	}
	return !m.exceeded()
}

// perEntry is the punctuation of an entry of an object: two quotes, a colon, and a comma or a brace.
const perEntry = 4

// untyped measures the usual maps without reflection, which would allocate.
func (m *measure) untyped(v any, depth int) {
	switch v := v.(type) {
	case nil, bool, int, int64, float64:
	case string:
		m.size += len(v)
	case map[string]string:
		for key, value := range v {
			if !m.enter(perEntry+len(key)+len(value), depth) {
				return
			}
		}
	case map[string]any:
		for key, value := range v {
			if !m.enter(perEntry+len(key), depth) {
				return
			}
			m.untyped(value, depth+1)
		}
	default:
		m.value(reflect.ValueOf(v), shapeOf(reflect.TypeOf(v)), depth)
	}
}

// maxIndirections ends a cycle that has only pointers and interfaces. json.Marshal would overflow the stack, which
// ends the process.
const maxIndirections = 16

// value measures v, whose type has the shape s.
func (m *measure) value(v reflect.Value, s *shape, depth int) {
	for n := 0; s.kind == reflect.Pointer || s.kind == reflect.Interface; n++ {
		if v.IsNil() {
			return
		}
		if n == maxIndirections {
			m.tooDeep = true
			return
		}
		v = v.Elem()
		s = shapeOf(v.Type())
	}
	if s.brokenSeal != "" {
		m.lost = s.brokenSeal
	}
	switch s.kind {
	case reflect.String:
		m.size += v.Len()
	case reflect.Struct:
		m.fields(v, s, depth)
	case reflect.Map:
		m.entries(v, depth)
	case reflect.Slice, reflect.Array:
		m.elements(v, depth)
	}
}

func (m *measure) fields(v reflect.Value, s *shape, depth int) {
	switch {
	case v.Type() == userinfoType:
		m.lost = "a url.URL has a user, which JSON would drop; store the URL as a string"
	case s.hidesData:
		m.message = fmt.Sprintf("the fields of a %.100s are unexported, so JSON would drop them; %s", v.Type(), protobufAdvice)
	}
	if !m.enter(len("{"), depth) {
		return
	}
	for _, f := range s.fields {
		value, err := v.FieldByIndexErr(f.index)
		if err != nil { // an embedded pointer is nil
			continue
		}
		if f.omitZero && value.IsZero() {
			continue
		}
		m.size += f.keySize
		m.value(value, f.shape(), depth+1)
	}
}

func (m *measure) entries(v reflect.Value, depth int) {
	t := v.Type()
	if t == reflect.TypeFor[map[string]any]() || t == reflect.TypeFor[map[string]string]() {
		m.untyped(v.Interface(), depth)
		return
	}
	if v.Len() == 0 || !m.enter(perEntry*v.Len(), depth) {
		return
	}
	key := reflect.New(t.Key()).Elem()
	value := reflect.New(t.Elem()).Elem()
	textKeys := shapeOf(t.Key()).kind == reflect.String
	s := shapeOf(t.Elem())
	for it := v.MapRange(); it.Next() && !m.exceeded(); {
		if textKeys {
			key.SetIterKey(it)
			m.size += key.Len()
		}
		value.SetIterValue(it)
		m.value(value, s, depth+1)
	}
}

func (m *measure) elements(v reflect.Value, depth int) {
	s := shapeOf(v.Type().Elem())
	switch {
	case v.Type() == rawType:
		m.size += leastCompacted(v.Bytes())
	case v.Kind() == reflect.Slice && s.kind == reflect.Uint8:
		m.size += base64.StdEncoding.EncodedLen(v.Len())
	case s.kind < reflect.Array && s.brokenSeal == "": // booleans, numbers, and values that encode themselves
		m.size += len("0,") * v.Len()
	case m.enter(len(",")*v.Len(), depth):
		for i := 0; i < v.Len() && !m.exceeded(); i++ {
			m.value(v.Index(i), s, depth+1)
		}
	}
}

// leastCompacted returns the length of raw without white space, which json.Marshal removes outside strings.
func leastCompacted(raw []byte) int {
	if !utf8.Valid(raw) { // EncodeValue replaces many invalid bytes with one character
		return 0
	}
	size := len(raw)
	for _, space := range []byte(" \t\r\n") {
		size -= bytes.Count(raw, []byte{space})
	}
	return size
}

// A shape contains what a measure needs to know about a type.
type shape struct {
	kind   reflect.Kind // Invalid if the type encodes itself
	fields []field      // of a struct: those that are certain to be encoded, unless they are empty

	brokenSeal string // see the function
	hidesData  bool   // it is a message of Protocol Buffers with the opaque API
}

type field struct {
	name     string
	index    []int
	shape    func() *shape // a function, because a type can contain itself
	keySize  int           // 0 if the field can be omitted
	omitZero bool
	unknown  bool // the value cannot be read, or its method decides whether it is omitted
}

var (
	shapes  sync.Map // from reflect.Type to *shape
	rawType = reflect.TypeFor[json.RawMessage]()
)

func shapeOf(t reflect.Type) *shape {
	if s, ok := shapes.Load(t); ok {
		return s.(*shape)
	}
	s := &shape{kind: t.Kind(), brokenSeal: brokenSeal(t)}
	switch {
	case t == rawType || t.Kind() == reflect.Pointer: // the methods of a pointer are found at its target
	case encodesItself(t):
		s.kind = reflect.Invalid
	case t.Kind() == reflect.Struct:
		s.fields = certainFields(t)
		s.hidesData = slices.ContainsFunc(reflect.VisibleFields(t), hidesData)
	}
	shapes.Store(t, s)
	return s
}

// certainFields returns the fields whose encoding is known. If several fields have one name, encoding/json chooses
// among them by complex rules, so certainFields returns none of them.
func certainFields(t reflect.Type) []field {
	fields, _ := flatten(t, nil, map[reflect.Type]bool{})
	names := map[string]int{}
	for _, f := range fields {
		names[f.name]++
	}
	return slices.DeleteFunc(fields, func(f field) bool { return f.unknown || names[f.name] > 1 })
}

var usualTag = regexp.MustCompile(`^[\w.$@:/-]*(,(omitempty|omitzero|string))*$`)

// flatten returns the fields of a struct and of its embedded structs. It returns none and false if a tag is unusual or
// a struct is embedded twice.
func flatten(t reflect.Type, outer []int, seen map[reflect.Type]bool) (fields []field, ok bool) {
	if seen[t] {
		return nil, false
	}
	seen[t] = true
	for f := range t.Fields() {
		tag := f.Tag.Get("json")
		name, options, _ := strings.Cut(tag, ",")
		index := slices.Concat(outer, f.Index)
		embedded := embeddedStruct(f)
		switch {
		case !isVisible(f):
		case !usualTag.MatchString(tag):
			return nil, false
		case embedded != nil && name == "":
			inner, ok := flatten(embedded, index, seen)
			if !ok {
				return nil, false
			}
			fields = append(fields, inner...)
		default:
			fields = append(fields, newField(f, index, cmp.Or(name, f.Name), options))
		}
	}
	return fields, true
}

func newField(of reflect.StructField, index []int, name, options string) field {
	f := field{name: name, index: index, omitZero: strings.Contains(options, "omitzero")}
	f.shape = sync.OnceValue(func() *shape { return shapeOf(of.Type) })
	if !strings.Contains(options, "omit") {
		f.keySize = perEntry + len(name)
	}
	zeroer := reflect.TypeFor[interface{ IsZero() bool }]()
	hasIsZero := of.Type.Implements(zeroer) || reflect.PointerTo(of.Type).Implements(zeroer)
	omitsItself := f.omitZero && hasIsZero
	f.unknown = omitsItself || !of.IsExported()
	return f
}
