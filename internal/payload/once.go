package payload

// json.Unmarshal reads its input twice, to find errors of syntax before it changes the target. One option of json/v2
// omits that check. But the same option also refuses types that json.Unmarshal tolerates, and changes the types of
// errors. So it is used only for types without such irregularities, and its errors are translated.
//
// Repeated names stay allowed. jsonb has none, but it can have "id" and "ID" for one field, and the values of steps and
// sealed values are not jsonb.

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"reflect"
	"slices"
	"strings"
)

var (
	onceOptions    = jsonv2.JoinOptions(json.DefaultOptionsV1(), json.ReportErrorsWithLegacySemantics(false))
	onceAnyOptions = jsonv2.JoinOptions(onceOptions, jsonv2.WithUnmarshalers(jsonv2.UnmarshalFromFunc(decodeAny)))
)

// canReadOnce reports whether unmarshalOnce gives v the value that json.Unmarshal would give it. The target must be
// zero, because an interface in it could hold a pointer to an irregular type.
func canReadOnce(v any) bool {
	p := reflect.ValueOf(v)
	if p.Kind() != reflect.Pointer || p.IsNil() {
		return false
	}
	return p.Elem().IsZero() && !irregularTypes.in(p.Type())
}

func unmarshalOnce(raw []byte, v any) error {
	options := onceOptions
	if interfaceTypes.in(reflect.TypeOf(v)) {
		options = onceAnyOptions
	}
	if err := jsonv2.Unmarshal(raw, v, options); err != nil {
		return legacyError(err, raw, reflect.TypeOf(v).Elem())
	}
	return nil
}

var irregularTypes = typeSearch{wanted: isIrregular}

// isIrregular reports whether onceOptions could change the result for t itself, apart from the types that t contains.
func isIrregular(t reflect.Type) bool {
	if decodesItself(t) {
		seesOptions := reflect.PointerTo(t).Implements(reflect.TypeFor[jsonv2.UnmarshalerFrom]())
		return seesOptions && t != reflect.TypeFor[json.Number]()
	}
	switch t.Kind() {
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return true // json.Unmarshal accepts null for these
	case reflect.Interface:
		return t != reflect.TypeFor[any]() // decodeAny would not get its numbers
	case reflect.Struct:
		malformed := jsonv2.Unmarshal([]byte("{}"), reflect.New(t).Interface(), onceOptions) != nil
		return malformed || hasIrregularFields(t, new([]string))
	}
	return false
}

// hasIrregularFields reports whether a tag affects decoding by more than a plain name, or whether a name in the input
// could match two fields. names collects the names of the fields, including the embedded ones. A struct that embeds
// itself repeats a name, which ends the recursion.
func hasIrregularFields(t reflect.Type, names *[]string) bool {
	for f := range t.Fields() {
		if !isVisible(f) {
			continue
		}
		name := jsonName(f)
		repeated := slices.ContainsFunc(*names, func(other string) bool { return strings.EqualFold(name, other) })
		if repeated || !isPlainTag(f.Tag.Get("json")) {
			return true
		}
		*names = append(*names, name)
		if embedded := embeddedStruct(f); embedded != nil && hasIrregularFields(embedded, names) {
			return true
		}
	}
	return false
}

func isPlainTag(tag string) bool {
	options := strings.Split(tag, ",")[1:]
	affectsDecoding := func(option string) bool { return option != "omitempty" && option != "omitzero" }
	return !strings.Contains(tag, "'") && !slices.ContainsFunc(options, affectsDecoding)
}

// decodeAny decodes a value into an interface, and keeps its large integers exact. If names may be repeated, json/v2
// would do that by reflection.
func decodeAny(d *jsontext.Decoder, p *any) (err error) {
	*p, err = readAny(d)
	return err
}

func readAny(d *jsontext.Decoder) (any, error) {
	token, err := d.ReadToken()
	if err != nil {
		return nil, err
	}
	switch token.Kind() {
	case jsontext.KindBeginObject:
		return readMembers(d)
	case jsontext.KindBeginArray:
		return readElements(d)
	case jsontext.KindString:
		return token.String(), nil
	case jsontext.KindNumber:
		return exactNumber(token.String()), nil
	case jsontext.KindTrue, jsontext.KindFalse:
		return token.Bool(), nil
	}
	return nil, nil
}

// readMembers reads the rest of an object.
func readMembers(d *jsontext.Decoder) (map[string]any, error) {
	members := map[string]any{}
	for {
		token, err := d.ReadToken()
		if err != nil || token.Kind() == jsontext.KindEndObject {
			return members, err
		}
		name := token.String() // the next read invalidates the token
		if members[name], err = readAny(d); err != nil {
			return nil, err
		}
	}
}

// readElements reads the rest of an array.
func readElements(d *jsontext.Decoder) ([]any, error) {
	elements := []any{}
	for d.PeekKind() != jsontext.KindEndArray {
		element, err := readAny(d)
		if err != nil {
			return nil, err
		}
		elements = append(elements, element)
	}
	_, err := d.ReadToken()
	return elements, err
}

var kindNames = map[jsontext.Kind]string{
	jsontext.KindNull: "null", jsontext.KindFalse: "bool", jsontext.KindTrue: "bool", jsontext.KindString: "string",
	jsontext.KindNumber: "number", jsontext.KindBeginArray: "array", jsontext.KindEndArray: "array",
	jsontext.KindBeginObject: "object", jsontext.KindEndObject: "object",
}

// A methodError is the error of a type's own method, with its place. Decode removes this wrapper.
type methodError struct{ *jsonv2.SemanticError }

func dotted(p jsontext.Pointer) string { return strings.ReplaceAll(string(p[1:]), "/", ".") }

// legacyError returns the error of json.Unmarshal for an error of json/v2, because callers match its types.
func legacyError(err error, raw []byte, target reflect.Type) error {
	if syntaxErr := json.Unmarshal(raw, new(json.RawMessage)); syntaxErr != nil {
		return syntaxErr
	}
	e, ok := errors.AsType[*jsonv2.SemanticError](err)
	if !ok {
		return err
	}
	if isOfMethod(e) {
		return &methodError{e}
	}
	mismatch := &json.UnmarshalTypeError{Value: kindNames[e.JSONKind], Type: e.GoType, Offset: e.ByteOffset, Err: e.Err}
	if e.JSONPointer != "" {
		mismatch.Struct = target.Name()
		mismatch.Field = dotted(e.JSONPointer)
	}
	return mismatch
}

// isOfMethod reports whether e wraps the error of a type's own method. The decoder adds the value only to its own errors.
func isOfMethod(e *jsonv2.SemanticError) bool {
	if e.Err == nil || e.GoType == nil || e.JSONValue != nil {
		return false
	}
	if e.JSONKind == jsontext.KindString { // UnmarshalText gets only strings
		return decodesItself(e.GoType)
	}
	return reflect.PointerTo(e.GoType).Implements(reflect.TypeFor[json.Unmarshaler]())
}
