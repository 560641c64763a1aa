package payload_test

import (
	"encoding/json"
	"math/big"
	"net/url"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/payload"
)

type lowerCase struct{ id int }

type encodesByPointer struct{ id int }

func (e *encodesByPointer) MarshalJSON() ([]byte, error) { return json.Marshal(e.id) }

type recursive struct{ Next *recursive }

func TestEmptiedNamesTheFieldThatJSONDrops(t *testing.T) {
	t.Parallel()
	for place, v := range map[string]any{
		"$.id":            lowerCase{1},
		"$[…].id":         []*lowerCase{{1}},
		"$.Order.id":      struct{ Order lowerCase }{lowerCase{1}},
		"$.Orders[…].id":  struct{ Orders map[string]lowerCase }{map[string]lowerCase{"a": {1}}},
		"$.Unreached.id":  struct{ Unreached encodesByPointer }{encodesByPointer{1}},
		"$.Embedding.id":  struct{ Embedding struct{ lowerCase } }{},
		"$.InAnArray[…].": struct{ InAnArray [1]lowerCase }{},
	} {
		require.Contains(t, payload.Emptied(reflect.TypeOf(v)), place)
		raw, err := json.Marshal(v)
		require.NoError(t, err)
		require.Contains(t, string(raw), "{}")
	}
}

func TestEmptiedAcceptsOrdinaryTypes(t *testing.T) {
	t.Parallel()
	for _, v := range []any{
		nil, 1, "text", struct{}{}, map[string]struct{}{}, map[string]any{}, json.RawMessage(`{}`), time.Time{}, big.NewInt(1), recursive{},
		&url.URL{}, &struct{ Mutex sync.Mutex }{}, &encodesByPointer{}, []encodesByPointer{}, &struct{ Reached encodesByPointer }{},
		struct {
			ID    int
			cache lowerCase
		}{},
		struct {
			ID int
			lowerCase
		}{},
		struct {
			ID    int
			Mutex *sync.Mutex `json:"-"`
		}{},
		struct {
			Secret string `json:"-"`
		}{},
	} {
		require.Empty(t, payload.Emptied(reflect.TypeOf(v)), "%T", v)
	}
}
