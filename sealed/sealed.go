// Package sealed encrypts the values that jobs store, so that the database and its backups contain only ciphertext.
//
// Call [SetKeys] when the program starts, and wrap the type of a payload, a step, a signal, a checkpoint or a result in
// [Value]:
//
//	const PrintLetter rebase.Task[sealed.Value[Letter]] = "print-letter"
//
//	_, err := PrintLetter.Enqueue(ctx, queue, sealed.Of(letter), nil)
//
// If a worker lacks the key of a value, the job stops with [rebase.ErrMismatch]. It uses no attempt, and continues when
// a deploy brings the key. The [guide] shows how to introduce sealing into a running service, and how to rotate a key.
//
// Sealing protects against readers of the database, and not against writers: a plain value is also accepted, and a
// sealed one can be copied to another job. The length of a value stays visible.
//
// A value is stored as the JSON string "sealed:KEY:BASE64". KEY is the name of the key. BASE64 contains a random nonce
// of 12 bytes and the value's JSON, encrypted with AES-GCM, whose additional data is that name. Later versions of this
// package will open this format.
//
// [guide]: https://github.com/rebasejobs/rebase/blob/main/docs/guides/encryption.md
package sealed

// The format is a string and not an object, because encoding/json ignores unknown fields: a handler that expects the
// plain struct would get empty values, and could succeed. With a string, its attempt fails.

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/rebasejobs/rebase/internal/payload"
)

// A Value is a T whose JSON is encrypted. Packages fmt and log/slog print it as ***, unless it is in an unexported field
// of a struct.
//
// To give it a shorter name, declare an alias: type Secret = sealed.Value[Letter]. Without the =, the new type cannot
// encrypt, and the queue refuses its values. The queue also refuses a struct that embeds a Value beside other fields,
// because JSON would drop them.
type Value[T any] struct {
	Value T `rebase:"sealed"` // a type that is defined from Value keeps the tag, but not the methods
}

// Of returns v as a [Value].
func Of[T any](v T) Value[T] { return Value[T]{v} }

const (
	prefix = "sealed:"
	hidden = "***"
)

// Format prints *** for each verb.
func (Value[T]) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, hidden) }

// LogValue returns ***.
func (Value[T]) LogValue() slog.Value { return slog.StringValue(hidden) }

// MarshalJSON seals the value with the current key. It returns an error if [SetKeys] has not been called, or if JSON
// cannot store the whole value, as for a payload. The error contains no part of the value.
func (v Value[T]) MarshalJSON() ([]byte, error) {
	ring := keys.Load()
	if ring == nil {
		return nil, payload.NoKeys()
	}
	plain, err := payload.EncodeSecret(v.Value)
	if err != nil {
		return nil, fmt.Errorf("sealed: %w", err)
	}
	if ring.writePlain {
		if _, looksSealed := envelopeOf(plain); looksSealed {
			return nil, errors.New(`sealed: with WritePlain, a string must not begin with "sealed:"`)
		}
		return plain, nil
	}
	data := ring.ciphers[ring.current].Seal(nil, nil, plain, []byte(ring.current))
	return json.Marshal(prefix + ring.current + ":" + base64.StdEncoding.EncodeToString(data))
}

// UnmarshalJSON opens the value with the key that has sealed it. It also accepts a plain value, such as one that SQL or
// the command line has enqueued. A string that begins with "sealed:" is never taken as plain. The text of an error
// contains no part of the value.
func (v *Value[T]) UnmarshalJSON(raw []byte) (err error) {
	if envelope, ok := envelopeOf(raw); ok {
		if raw, err = open(envelope); err != nil {
			return err
		}
	}
	err = payload.Decode(raw, &v.Value)
	if err == nil || payload.NeedsKey(err) { // T can contain another Value
		return err
	}
	return &payload.SealError{Text: "sealed: " + err.Error()} // the error that Decode wraps can quote the value
}

// envelopeOf returns the text after the prefix, and reports whether the JSON is a string with that prefix.
func envelopeOf(raw []byte) (envelope string, ok bool) {
	var text string
	if json.Unmarshal(raw, &text) != nil {
		return "", false
	}
	return strings.CutPrefix(text, prefix)
}

// overhead is the length of the nonce and the tag of AES-GCM.
const overhead = 12 + 16

// open returns the JSON in an envelope.
func open(envelope string) ([]byte, error) {
	name, encoded, found := strings.CutLast(envelope, ":") // the name of a key may also contain one
	data, err := base64.StdEncoding.DecodeString(encoded)
	if !found || err != nil || len(data) <= overhead {
		return nil, &payload.SealError{Text: `sealed: the value begins with "sealed:", but is damaged`}
	}
	gcm := keys.Load().cipher(name)
	if gcm == nil {
		return nil, payload.KeyError(fmt.Sprintf("sealed: the key %.100q is missing; pass it to sealed.SetKeys", name))
	}
	plain, err := gcm.Open(nil, nil, data, []byte(name))
	if err != nil {
		return nil, payload.KeyError(fmt.Sprintf("sealed: the key %.100q does not open the value; pass the key that had this name to sealed.SetKeys", name))
	}
	return plain, nil
}
