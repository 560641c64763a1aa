package main

// A sealed value is stored as the JSON string "sealed:KEY:BASE64". It is a string and not an object, because
// encoding/json ignores unknown fields: a handler that expects the plain struct would get empty values, and could
// succeed. With a string, its attempt fails.

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// A Sealed value is encrypted in its JSON form with AES-GCM, so the database contains only ciphertext.
type Sealed[T any] struct{ Value T }

// Keys determine how values are sealed and opened.
type Keys struct {
	Current string            // the name of the key that seals new values
	ByName  map[string][]byte // 32 bytes each; keep an old key until no job needs it

	// These switches introduce sealing into a running service, or remove it. examples/sealed/README.md has the order of
	// the deploys.
	ReadPlain  bool // accept values that are not sealed
	WritePlain bool // do not seal new values, because some workers cannot open them
}

// keys is set once, at the start of the program.
var keys Keys

const prefix = "sealed:"

// A job's last error contains only the type of an error of UnmarshalJSON, because the text could quote the value. So
// each fault has a type of its own.
type (
	unknownKeyError   struct{ name string }
	notSealedError    struct{}
	damagedValueError struct{ error }
	wrongKeyError     struct{ error } // or the ciphertext was changed
)

func (e unknownKeyError) Error() string   { return fmt.Sprintf("the key %q is unknown", e.name) }
func (notSealedError) Error() string      { return "the value is not sealed, and ReadPlain is not set" }
func (e damagedValueError) Unwrap() error { return e.error }
func (e wrongKeyError) Unwrap() error     { return e.error }

// An envelope contains a ciphertext, and the name of its key.
type envelope struct {
	Key  string `json:"key"`
	Data []byte `json:"data"` // the nonce and the ciphertext
}

func (k Keys) cipher(name string) (cipher.AEAD, error) {
	key, ok := k.ByName[name]
	if !ok {
		return nil, unknownKeyError{name}
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// MarshalJSON seals the value with the current key.
func (s Sealed[T]) MarshalJSON() ([]byte, error) {
	plain, err := json.Marshal(s.Value)
	if err != nil || keys.WritePlain {
		return plain, err
	}
	gcm, err := keys.cipher(keys.Current)
	if err != nil {
		return nil, err
	}
	data := gcm.Seal(nil, nil, plain, []byte(keys.Current))
	return json.Marshal(prefix + keys.Current + ":" + base64.StdEncoding.EncodeToString(data))
}

// UnmarshalJSON opens the value with the key that has sealed it. A value that looks sealed and cannot be opened is an
// error, even with ReadPlain.
func (s *Sealed[T]) UnmarshalJSON(raw []byte) error {
	e, err := envelopeOf(raw)
	switch {
	case err != nil:
		return damagedValueError{fmt.Errorf("the sealed value is damaged: %w", err)}
	case e == nil && keys.ReadPlain:
		return json.Unmarshal(raw, &s.Value)
	case e == nil:
		return notSealedError{}
	}
	gcm, err := keys.cipher(e.Key)
	if err != nil {
		return err
	}
	plain, err := gcm.Open(nil, nil, e.Data, []byte(e.Key))
	if err != nil {
		return wrongKeyError{fmt.Errorf("open the sealed value: %w", err)}
	}
	return json.Unmarshal(plain, &s.Value)
}

// envelopeOf returns nil if the value is not sealed.
func envelopeOf(raw []byte) (*envelope, error) {
	var text string
	if json.Unmarshal(raw, &text) != nil {
		return objectEnvelopeOf(raw)
	}
	rest, sealed := strings.CutPrefix(text, prefix)
	if !sealed {
		return nil, nil
	}
	key, encoded, found := strings.CutLast(rest, ":") // the name of a key may also contain one
	if !found {
		return nil, errors.New("it names no key")
	}
	data, err := base64.StdEncoding.DecodeString(encoded)
	return &envelope{Key: key, Data: data}, err
}

// objectEnvelopeOf reads {"key": …, "data": …}, which an earlier version of this file stored. If you have no such
// values, delete this function: it also matches a plain value that has exactly these two fields.
func objectEnvelopeOf(raw []byte) (*envelope, error) {
	var fields map[string]json.RawMessage
	isObject := json.Unmarshal(raw, &fields) == nil
	if !isObject || len(fields) != 2 || fields["key"] == nil || fields["data"] == nil {
		return nil, nil
	}
	e := new(envelope)
	return e, json.Unmarshal(raw, e)
}
