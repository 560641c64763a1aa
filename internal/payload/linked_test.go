package payload_test

// The models of an ORM or of a payment library refer to each other, so they have far more paths than types. A check that
// follows each path does not finish these tests.

import (
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/payload"
)

// A model has four paths to the next one, and a path back to an invoice.
type model[Next any] struct {
	ID      string
	First   *Next           `json:",omitempty"`
	Latest  *Next           `json:",omitempty"`
	All     []Next          `json:",omitempty"`
	ByName  map[string]Next `json:",omitempty"`
	Invoice *invoice        `json:",omitempty"`
}

// Each level is a named type. The compiler would otherwise spell out all paths.
type (
	invoice model[level1]
	level1  model[level2]
	level2  model[level3]
	level3  model[level4]
	level4  model[level5]
	level5  model[level6]
	level6  model[level7]
	level7  model[level8]
	level8  model[level9]
	level9  model[level10]
	level10 model[level11]
	level11 model[level12]
	level12 model[level13]
	level13 model[level14]
	level14 model[level15]
	level15 model[level16]
	level16 model[level17]
	level17 model[level18]
	level18 model[level19]
	level19 model[level20]
	level20 model[invoice]
)

func finishes(t *testing.T, check func() string) string {
	t.Helper()
	done := make(chan string, 1)
	go func() { done <- check() }()
	select {
	case result := <-done:
		return result
	case <-time.After(30 * time.Second):
		require.FailNow(t, "the check follows every path")
		return ""
	}
}

func TestEachCheckFinishesForLinkedModels(t *testing.T) {
	t.Parallel()
	v := invoice{ID: "in_\ufffd", First: &level1{ID: "cus_1"}} // U+FFFD causes a second encoding
	require.Empty(t, finishes(t, func() string { return payload.Emptied(reflect.TypeFor[invoice]()) }))
	require.Empty(t, finishes(t, func() string {
		_, reason := payload.Encode(v, 1000)
		return reason
	}))
	require.Contains(t, finishes(t, func() string {
		return payload.Decode([]byte(`{"First": {"ID": 1}}`), &v).Error()
	}), "First.ID")
}

func TestEmptiedFindsAStructAfterLinkedModels(t *testing.T) {
	t.Parallel()
	type order struct {
		Invoice invoice
		Secret  lowerCase
	}
	require.Contains(t, finishes(t, func() string { return payload.Emptied(reflect.TypeFor[order]()) }), "$.Secret.id")
}
