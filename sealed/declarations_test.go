package sealed_test

// Types that a user makes from a Value. Each is stored whole and sealed, or is refused.

import (
	"context"
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/sealed"
)

type (
	card = sealed.Value[string]
	pin  = sealed.Value[int]

	defined       sealed.Value[string]
	embedsDefined struct{ defined }
	beside        struct {
		Customer int
		sealed.Value[string]
	}
	besidePointer struct {
		Customer int
		*card
	}
	besideStruct struct {
		Letter
		card
	}
	besideTime struct {
		At time.Time
		onlyEmbeds
	}
	onlyEmbeds    struct{ card }
	besideIgnored struct {
		card
		Cache int `json:"-"`
	}
	twoWithNames struct {
		card `json:"card"`
		pin  `json:"pin"`
	}
	ownEncoder struct {
		Customer int
		card
	}
	ownGenericEncoder[T any] struct {
		Customer T
		card
	}
)

func (o ownEncoder) MarshalJSON() ([]byte, error) { return json.Marshal([]any{o.Customer, o.card}) }

func (o ownGenericEncoder[T]) MarshalJSON() ([]byte, error) {
	return json.Marshal([]any{o.Customer, o.card})
}

const cardNumber = "4000056655665556"

func TestATypeThatWouldLoseItsSealOrItsFieldsIsRefused(t *testing.T) {
	deploy(t, "2026")
	r := harness.NewRig(t)
	secret := sealed.Of(cardNumber)
	for reason, values := range map[string][]any{
		"stored in plain text": {defined{cardNumber}, &defined{cardNumber}, embedsDefined{defined{cardNumber}}, twoWithNames{secret, sealed.Of(7)}},
		"would drop its field": {beside{7, secret}, besidePointer{7, &secret}, besideStruct{ada, secret}, besideTime{time.Now(), onlyEmbeds{secret}}},
	} {
		for _, v := range values {
			typedSlice := reflect.Append(reflect.Zero(reflect.SliceOf(reflect.TypeOf(v))), reflect.ValueOf(v)).Interface()
			for _, place := range []any{v, map[string]any{"card": v}, []any{v}, map[string]any{"cards": typedSlice}} {
				_, err := r.Q.Enqueue(t.Context(), "pay", place, nil)
				require.ErrorAs(t, err, new(*rebase.PayloadError), "%T", v)
				require.ErrorContains(t, err, reason)
				require.NotContains(t, err.Error(), cardNumber)
			}
		}
	}
	require.Zero(t, r.Count(`true`))
}

func TestAStepWithSuchATypeIsRefusedBeforeItsEffect(t *testing.T) {
	s := newShop(t, nil)
	s.prints(func(ctx context.Context, job *rebase.Job) (letter, error) {
		_, err := rebase.Step(ctx, job, "fetch", func(context.Context) (defined, error) {
			s.effects++
			return defined{cardNumber}, nil
		})
		return letter{}, err
	})
	require.Contains(t, s.work().LastError, "stored in plain text")
	require.Zero(t, s.effects)
}

func TestATypeThatKeepsItsSealAndItsFieldsIsStored(t *testing.T) {
	deploy(t, "2026")
	r := harness.NewRig(t)
	secret := sealed.Of(cardNumber)
	values := []any{
		onlyEmbeds{secret}, besideIgnored{secret, 7},
		ownEncoder{7, secret}, ownGenericEncoder[int]{7, secret},
	}
	for _, v := range values {
		_, err := r.Q.Enqueue(t.Context(), "pay", v, nil)
		require.NoError(t, err, "%T", v)
	}
	require.Equal(t, len(values), r.Count(`payload::text like '%sealed:2026:%' and payload::text not like '%`+cardNumber+`%'`))
}

func TestAWaitingJobOfARefusedTypeStillRuns(t *testing.T) {
	s := newShop(t, json.RawMessage(`{"Value": "`+cardNumber+`"}`))
	var got string
	s.register = func(w *rebase.Worker) {
		rebase.Handle(w, "print", func(_ context.Context, _ *rebase.Job, d defined) error {
			got = d.Value
			return nil
		}, nil)
	}
	require.Equal(t, rebase.StatusSucceeded, s.work().Status)
	require.Equal(t, cardNumber, got)
}
