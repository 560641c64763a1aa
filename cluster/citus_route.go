package cluster

import (
	"context"
	"database/sql/driver"
	"encoding/hex"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
)

// The node of a key follows from its hash and the catalog. Citus computes the hash, once for each key. Any node can do
// that, so new keys cost the coordinator nothing, and find their nodes while it is down.

// A hashes caches the hashes of keys, which never change.
type hashes struct {
	mu    sync.Mutex
	known map[typedKey]int32
}

type typedKey struct{ text, keyType string }

// maxHashes limits the cache to about 15 MB, if the keys are short.
const maxHashes = 100_000

func (s *citus) place(ctx context.Context, key any) (string, error) {
	text, reason := keyText(key)
	if reason != "" {
		return "", &KeyError{Key: key, Reason: reason}
	}
	r := s.read(ctx, time.Second) // a request waits for the answer
	if r.catalog == nil {
		return "", &NodeError{Node: nameOf(0), Err: r.err}
	}
	hash, err := s.hashOf(ctx, typedKey{text, r.tenants.keyType}, r.members)
	if isBadValue(err) {
		return "", &KeyError{Key: key, Reason: "it is not a value of the type " + r.tenants.keyType}
	}
	if err != nil {
		return "", err
	}
	name := nameOf(r.tenants.shards[r.tenants.shardOf(hash)].Group)
	usable := func(m member) bool { return m.Name == name && m.state != Unmigrated && !m.unsynced }
	if !slices.ContainsFunc(r.members, usable) {
		return nameOf(0), nil
	}
	return name, nil
}

// keyText returns a key in the text form of PostgreSQL, or the reason why it has none.
func keyText(key any) (text, reason string) {
	value, _ := driver.DefaultParameterConverter.ConvertValue(key) // nil after an error
	switch v := value.(type) {
	case int64:
		return strconv.FormatInt(v, 10), ""
	case string:
		return v, payload.CheckText(v, 2000)
	}
	uuid := reflect.TypeFor[[16]byte]()
	if v := reflect.Indirect(reflect.ValueOf(key)); v.Kind() == reflect.Array && v.CanConvert(uuid) {
		id := v.Convert(uuid).Interface().([16]byte)
		return hex.EncodeToString(id[:]), ""
	}
	return "", "a key must be an integer, a string or a UUID"
}

// isBadValue recognises the class data_exception.
func isBadValue(err error) bool { return strings.HasPrefix(pg.SQLState(err), "22") }

// hashOf returns the hash of a key.
func (s *citus) hashOf(ctx context.Context, key typedKey, members []member) (hash int32, err error) {
	if hash, ok := s.hashes.find(key); ok {
		return hash, nil
	}
	err = s.askAny(ctx, members, func(ctx context.Context, m member) error {
		return m.Pool.QueryRow(ctx, `select pg_catalog.worker_hash($1::text::`+key.keyType+`)`, key.text).Scan(&hash)
	})
	if err == nil {
		s.hashes.add(key, hash)
	}
	return hash, err
}

func (h *hashes) find(key typedKey) (hash int32, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	hash, ok = h.known[key]
	return hash, ok
}

func (h *hashes) add(key typedKey, hash int32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.known == nil || len(h.known) >= maxHashes {
		h.known = map[typedKey]int32{}
	}
	h.known[key] = hash
}
