package behaviour_test

// Values that JSON would store without an error, but not whole, and the ordinary values that resemble them.

import (
	"context"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// The messages have the fields that protoc-gen-go generates.
type (
	messageState struct{ info *int }

	opaqueMessage struct {
		state                  messageState `protogen:"opaque.v1"`
		xxx_hidden_Cents       int64        `protobuf:"varint,2,opt,name=cents"`
		XXX_raceDetectHookData struct{}
		XXX_presence           [1]uint32
	}
	opaqueChoice struct {
		xxx_hidden_Method any `protobuf_oneof:"method"`
	}
	openMessage struct {
		state messageState `protogen:"open.v1"`
		Cents int64        `protobuf:"varint,2,opt,name=cents" json:"cents,omitempty"`
	}
	emptyMessage struct {
		state messageState `protogen:"opaque.v1"`
	}
)

func (*opaqueMessage) ProtoMessage() {}
func (*opaqueChoice) ProtoMessage()  {}
func (*openMessage) ProtoMessage()   {}
func (*emptyMessage) ProtoMessage()  {}

// throughAStep returns the value as a step returns it, and reports whether the step's function has run.
func throughAStep[T any](r *harness.Rig, v T) (got T, ran bool, err error) {
	r.Enqueue("stepping", nil)
	r.Once("stepping", nil, func(ctx context.Context, job *rebase.Job) error {
		got, err = rebase.Step(ctx, job, "call", func(context.Context) (T, error) {
			ran = true
			return v, nil
		})
		return nil
	})
	return got, ran, err
}

func TestAMessageThatHidesItsFieldsIsRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	order := &opaqueMessage{state: messageState{new(1)}, xxx_hidden_Cents: 4200}
	for _, v := range []any{
		order, &opaqueChoice{"card"}, struct{ *opaqueMessage }{order}, struct{ Order *opaqueMessage }{order}, map[string]any{"order": order},
	} {
		for place, err := range storeEverywhere(r, v) {
			require.ErrorContains(t, err, "protojson.Marshal as a json.RawMessage", "%T as %s", v, place)
		}
	}
	require.Zero(t, r.Count("task = 'other'"))
	_, ran, err := throughAStep(r, order)
	require.ErrorContains(t, err, "$.xxx_hidden_Cents is unexported")
	require.False(t, ran, "the refusal precedes the step's effect")
}

func TestOpenAndEmptyMessagesAreStored(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	state := messageState{new(1)}
	for _, v := range []any{&openMessage{state, 4200}, &emptyMessage{state}, struct{ Reply *emptyMessage }{}} {
		for place, err := range storeEverywhere(r, v) {
			require.NoError(t, err, "%T as %s", v, place)
		}
	}
	got, _, err := throughAStep(r, &openMessage{state, 4200})
	require.NoError(t, err)
	require.EqualValues(t, 4200, got.Cents)
	_, _, err = throughAStep[any](r, &opaqueMessage{})
	require.NoError(t, err, "the reply of a call that the handler ignores")
}

func TestOnlyAURLWithAUserIsRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	withUser := &url.URL{Scheme: "https", User: url.UserPassword("ann", "hush"), Host: "example.org"}
	for _, v := range []any{withUser, struct{ Feeds []url.URL }{[]url.URL{{}, *withUser}}, map[string]any{"feed": withUser}} {
		errs := storeEverywhere(r, v)
		_, _, errs["step"] = throughAStep(r, v)
		for place, err := range errs {
			require.ErrorContains(t, err, "store the URL as a string", "%T as %s", v, place)
			require.NotContains(t, err.Error(), "hush")
		}
	}
	for _, v := range []any{&url.URL{Scheme: "https", Host: "example.org"}, withUser.String()} {
		errs := storeEverywhere(r, v)
		_, _, errs["step"] = throughAStep(r, v)
		for place, err := range errs {
			require.NoError(t, err, "%T as %s", v, place)
		}
	}
}
