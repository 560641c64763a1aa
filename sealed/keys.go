package sealed

// The keys belong to the process, because MarshalJSON gets no context. The invariant: a keyring never changes, and it
// either has its current key, or writes plain values.

import (
	"crypto/aes"
	"crypto/cipher"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/rebasejobs/rebase/internal/payload"
)

// Keys determine how values are sealed and opened.
type Keys struct {
	// Current is the name of the key that seals new values.
	Current string
	// ByName contains the current key, which has 32 random bytes, and each other key that a stored value needs. The
	// names are stored readably.
	ByName map[string][]byte
	// WritePlain stores new values without encryption, while some workers cannot open sealed ones yet. Current can
	// then be empty.
	WritePlain bool
}

const keySize = 32

// SetKeys sets the keys of the process, and copies them. Call it before you enqueue, declare a schedule or run a worker.
// A later call replaces all keys, and is safe while jobs run.
//
// SetKeys returns an error, and changes nothing, if a key has a wrong length, or if ByName lacks the current key.
func SetKeys(k Keys) error {
	if sealsNothing := k.WritePlain && k.Current == ""; !sealsNothing {
		if err := k.checkCurrent(); err != nil {
			return err
		}
	}
	ring := &keyring{current: k.Current, writePlain: k.WritePlain, ciphers: map[string]cipher.AEAD{}}
	for _, name := range slices.Sorted(maps.Keys(k.ByName)) {
		if reason := payload.CheckText(name, 0); reason != "" {
			return fmt.Errorf("sealed: set keys: the name %.100q: %s", name, reason)
		}
		block, err := aes.NewCipher(k.ByName[name]) // a shorter key of AES can still open its values
		if err != nil {
			return k.wrongLength(name)
		}
		if ring.ciphers[name], err = cipher.NewGCMWithRandomNonce(block); err != nil {
			return fmt.Errorf("sealed: set keys: %w", err)
		}
	}
	keys.Store(ring)
	payload.HasKeys.Store(true)
	return nil
}

// checkCurrent does not print an unknown Current, which may be the key itself by mistake.
func (k Keys) checkCurrent() error {
	key, ok := k.ByName[k.Current]
	if !ok {
		return fmt.Errorf("sealed: set keys: Current must be one of the names in ByName, which are %q", slices.Sorted(maps.Keys(k.ByName)))
	}
	if len(key) != keySize {
		return k.wrongLength(k.Current)
	}
	return nil
}

func (k Keys) wrongLength(name string) error {
	return fmt.Errorf("sealed: set keys: the key %q has %d bytes, and must have %d; if it is hex or base64, decode it first", name, len(k.ByName[name]), keySize)
}

// A keyring contains the keys of one call of SetKeys.
type keyring struct {
	current    string
	ciphers    map[string]cipher.AEAD
	writePlain bool
}

var keys atomic.Pointer[keyring] // nil before SetKeys

// cipher returns nil if the key is missing. r may be nil.
func (r *keyring) cipher(name string) cipher.AEAD {
	if r == nil {
		return nil
	}
	return r.ciphers[name]
}
