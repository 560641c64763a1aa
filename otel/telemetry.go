// The parts that enqueueing and processing share. Telemetry must never prevent an enqueue or fail a job: an instrument
// that cannot be created does nothing, and a trace context that does not fit into Meta is omitted.

package rebaseotel

import (
	"cmp"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/semconv/v1.43.0/messagingconv"
	"go.opentelemetry.io/otel/trace"
)

// Options are the options of New. A nil pointer and zero fields select the defaults.
type Options struct {
	// TracerProvider creates the spans. If nil, the global provider.
	TracerProvider trace.TracerProvider
	// MeterProvider creates the metrics. If nil, the global provider.
	MeterProvider metric.MeterProvider
	// Propagator writes the trace context into Meta and reads it from there. If nil,
	// propagation.TraceContext. The global propagator is not the default, because it may also write
	// baggage, which would stay in the database as long as the job.
	Propagator propagation.TextMapPropagator
	// Parent makes the span of an attempt a child of the span that enqueued the job. By default, the
	// attempt is the root of its own trace. It has a link to that span in both cases.
	Parent bool
}

// Telemetry creates spans and metrics. [New] returns one. It is safe for concurrent use.
type Telemetry struct {
	tracer     trace.Tracer
	propagator propagation.TextMapPropagator
	parent     bool

	sent       metric.Int64Counter
	consumed   metric.Int64Counter
	sending    metric.Float64Histogram
	processing metric.Float64Histogram
}

const (
	scope  = "github.com/rebasejobs/rebase/otel"
	system = "rebase"

	// Attributes without a name in the conventions begin with the name of the system.
	attemptKey     = attribute.Key("messaging.rebase.attempt")
	maxAttemptsKey = attribute.Key("messaging.rebase.max_attempts")
	runKey         = attribute.Key("messaging.rebase.run")
	laneKey        = attribute.Key("messaging.rebase.lane")
	schemaKey      = attribute.Key("messaging.rebase.schema")
	sourceKey      = attribute.Key("messaging.rebase.source")
	stepKey        = attribute.Key("messaging.rebase.step")
	outcomeKey     = attribute.Key("messaging.rebase.outcome")
	rateLimitedKey = attribute.Key("messaging.rebase.rate_limited")
	duplicateKey   = attribute.Key("messaging.rebase.duplicate")
)

// bounds are the bucket boundaries that the conventions recommend, in seconds.
var bounds = metric.WithExplicitBucketBoundaries(.005, .01, .025, .05, .075, .1, .25, .5, .75, 1, 2.5, 5, 7.5, 10)

// New returns a Telemetry. If a metric cannot be created, New reports the error to OpenTelemetry's error handler, and
// the metric is not recorded.
func New(opts *Options) *Telemetry {
	if opts == nil {
		opts = new(Options)
	}
	tracers := cmp.Or(opts.TracerProvider, otel.GetTracerProvider())
	meters := cmp.Or(opts.MeterProvider, otel.GetMeterProvider())
	meter := meters.Meter(scope, metric.WithSchemaURL(semconv.SchemaURL))
	// After an error, an instrument does nothing. OpenTelemetry's error handler receives the error.
	sent, err := messagingconv.NewClientSentMessages(meter)
	handle(err)
	consumed, err := messagingconv.NewClientConsumedMessages(meter)
	handle(err)
	sending, err := messagingconv.NewClientOperationDuration(meter, bounds)
	handle(err)
	processing, err := messagingconv.NewProcessDuration(meter, bounds)
	handle(err)
	return &Telemetry{
		tracer:     tracers.Tracer(scope, trace.WithSchemaURL(semconv.SchemaURL)),
		propagator: cmp.Or[propagation.TextMapPropagator](opts.Propagator, propagation.TraceContext{}),
		parent:     opts.Parent,
		sent:       sent.Inst(),
		consumed:   consumed.Inst(),
		sending:    sending.Inst(),
		processing: processing.Inst(),
	}
}

func handle(err error) {
	if err != nil {
		otel.Handle(err)
	}
}

// operation returns the attributes of every span and metric. The default schema has none, so its series keep their
// identity.
func operation(name string, kind attribute.KeyValue, schema string) []attribute.KeyValue {
	attrs := []attribute.KeyValue{semconv.MessagingSystemKey.String(system), semconv.MessagingOperationName(name), kind}
	if schema != "" && schema != "rebase" {
		attrs = append(attrs, schemaKey.String(schema))
	}
	return attrs
}
