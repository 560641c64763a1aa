package behaviour_test

// Values that JSON would store without an error, but not whole, and the ordinary values that resemble them.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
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
	pgtest.InCheck(t)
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
	pgtest.InCheck(t)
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
	pgtest.InCheck(t)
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

// storeTyped passes v to each call that knows the type of its reader, and returns the errors.
func storeTyped[T any](r *harness.Rig, v T) map[string]error {
	ctx := r.T.Context()
	task, signal := rebase.Task[T]("other"), rebase.Signal[T]("approved")
	id := r.Enqueue("import", nil)
	errs := map[string]error{}
	_, errs["Enqueue"] = task.Enqueue(ctx, r.Q, v, nil)
	_, errs["Item"] = r.Q.EnqueueMany(ctx, []rebase.Item{task.Item(v, nil)})
	require.NoError(r.T, pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
		_, errs["EnqueueTx"] = task.EnqueueTx(ctx, r.Q, tx, v, nil)
		_, errs["PublishTx"] = rebase.Topic[T]("paid").PublishTx(ctx, r.Q, tx, v, nil)
		_, errs["SendOrStartTx"] = signal.SendOrStartTx(ctx, r.Q, tx, rebase.Item{Task: "other", Options: harness.Keyed("k")}, v)
		return nil
	}))
	errs["Send"] = signal.Send(ctx, r.Q, id, v)
	r.Once("import", nil, func(ctx context.Context, job *rebase.Job) error {
		_, errs["Start"] = rebase.Workflow[T, int]("other").Start(ctx, job, "start", v, nil)
		return nil
	})
	require.Len(r.T, errs, 7)
	return errs
}

type paymentOutcome struct {
	Receipt string
	Err     error
}

func TestATypedCallRefusesAValueThatItsTypeCannotDecode(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	declined := paymentOutcome{"r-1", errors.New("declined")}
	for _, errs := range []map[string]error{
		storeTyped(r, declined), storeTyped(r, []*paymentOutcome{{}, &declined}), storeTyped[fmt.Stringer](r, time.Second),
	} {
		for call, err := range errs {
			require.ErrorAs(t, err, new(*rebase.PayloadError), call)
			require.ErrorContains(t, err, "its own type cannot decode it", call)
		}
	}
	require.ErrorContains(t, storeTyped(r, declined)["Enqueue"], "Err of type error")
	require.Zero(t, r.Count("task = 'other'"))
	require.Panics(t, func() {
		rebase.Task[paymentOutcome]("other").Schedule(r.Worker(nil), rebase.Schedule{ID: "declared", Every: time.Hour}, declined)
	})
}

// A decodingPeriod decodes its interface itself, as the types of many SDKs do.
type decodingPeriod struct{ Length fmt.Stringer }

func (p *decodingPeriod) UnmarshalJSON(raw []byte) error {
	var plain struct{ Length time.Duration }
	err := json.Unmarshal(raw, &plain)
	p.Length = plain.Length
	return err
}

// A workersValue can be decoded only in a worker, for example because it needs a registry.
type workersValue struct{ ID int }

func (*workersValue) UnmarshalJSON([]byte) error { return harness.ErrBoom }

func TestAnInterfaceThatNeedsNoDecodingIsAccepted(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	declined := paymentOutcome{"r-1", errors.New("declined")}
	type ignored struct {
		Receipt string
		Err     error `json:"-"`
	}
	type forWorkers struct {
		Value workersValue
		Err   error
	}
	for name, errs := range map[string]map[string]error{
		"a decoder for workers":    storeTyped(r, forWorkers{}),
		"a nil field":              storeTyped(r, paymentOutcome{Receipt: "r-1"}),
		"an ignored field":         storeTyped(r, ignored(declined)),
		"a type with a decoder":    storeTyped(r, decodingPeriod{time.Second}),
		"a reader of another type": storeTyped[any](r, declined),
	} {
		for call, err := range errs {
			require.NoError(t, err, "%s in %s", name, call)
		}
	}
	_, err := r.Q.Enqueue(t.Context(), "other", declined, nil)
	require.NoError(t, err)
	got, _, err := throughAStep(r, paymentOutcome{Receipt: "r-1"})
	require.NoError(t, err)
	require.Equal(t, "r-1", got.Receipt)
}
