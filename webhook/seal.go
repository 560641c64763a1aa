package webhook

// Sealing of the data that a PGStore writes, so that a dump of the database contains no secret. The invariant: sealed
// data can be opened only with its key and only for the row for which it was sealed. In another row, it is treated as
// damaged. The format of AESGCM is: one byte for the version, four bytes that identify the key, the nonce, and the
// cipher text with its tag.

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
)

// A Sealer encrypts and authenticates data. bind is not part of the result, but Open must fail unless it receives the
// same bind as Seal. A Sealer must be safe for concurrent use, and must not keep its arguments. [AESGCM] returns one.
// Another implementation may call a key management service.
type Sealer interface {
	Seal(ctx context.Context, plain, bind []byte) (sealed []byte, err error)
	Open(ctx context.Context, sealed, bind []byte) (plain []byte, err error)
}

// SealError reports why a key cannot be used, or why sealed data cannot be opened. It contains neither.
type SealError struct {
	Reason string
}

func (e *SealError) Error() string { return "webhook: seal: " + e.Reason }

const (
	sealVersion = 1
	sealKeyName = 4
	sealHead    = 1 + sealKeyName
)

// AESGCM returns a Sealer that seals data with the key, which must consist of 32 random bytes. It opens data that was
// sealed with this key or with one of the former keys. To change the key, first add the new key to the former keys of
// every process. The error is a [*SealError]. Do not use a key for more than 2³² seals.
func AESGCM(key []byte, former ...[]byte) (Sealer, error) {
	s := &aesGCM{}
	for _, k := range append([][]byte{key}, former...) {
		if len(k) != 32 {
			return nil, &SealError{Reason: fmt.Sprintf("a key has %d bytes, not 32", len(k))}
		}
		block, err := aes.NewCipher(k)
		if err != nil {
			return nil, &SealError{Reason: "AES can't be used"}
		}
		aead, err := cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return nil, &SealError{Reason: "AES-GCM can't be used"}
		}
		// The hash reveals nothing about the key, because the key is random.
		name := sha256.Sum256(append([]byte("rebase webhook key name\x00"), k...))
		s.keys = append(s.keys, sealKey{aead, name[:sealKeyName]})
	}
	return s, nil
}

type aesGCM struct{ keys []sealKey }

type sealKey struct {
	aead cipher.AEAD
	name []byte
}

func (s *aesGCM) Seal(_ context.Context, plain, bind []byte) ([]byte, error) {
	k := s.keys[0]
	head := append([]byte{sealVersion}, k.name...)
	return k.aead.Seal(head, nil, plain, bind), nil
}

func (s *aesGCM) Open(_ context.Context, sealed, bind []byte) ([]byte, error) {
	if len(sealed) < sealHead || sealed[0] != sealVersion {
		return nil, &SealError{Reason: "not sealed by AESGCM"}
	}
	known := false
	for _, k := range s.keys {
		if !bytes.Equal(k.name, sealed[1:sealHead]) {
			continue
		}
		known = true
		if plain, err := k.aead.Open(nil, nil, sealed[sealHead:], bind); err == nil {
			return plain, nil
		}
	}
	if !known {
		return nil, &SealError{Reason: "sealed with an unknown key"}
	}
	return nil, &SealError{Reason: "damaged, or sealed for another row"}
}

// Format writes *** for every verb.
func (s *aesGCM) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, masked) }

// LogValue returns ***.
func (s *aesGCM) LogValue() slog.Value { return slog.StringValue(masked) }
