// A span for each step that runs. A step whose value is stored does no work, and gets no span. The name of a step
// often contains an item, so it is an attribute and not a part of the span's name.

package rebaseotel

import (
	"context"
	"errors"

	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/rebasejobs/rebase/internal/bridge"
)

var errStepPanicked = errors.New("the step panicked or called runtime.Goexit")

// step is the argument of Job.WrapSteps. The span of the attempt records the value of a panic.
func (t *Telemetry) step(ctx context.Context, name string, step func(context.Context) error) {
	ctx, span := t.tracer.Start(ctx, "step", trace.WithAttributes(stepKey.String(name)))
	err := errStepPanicked
	defer func() {
		o := judge(nil, nil, err, true, nil)
		if err == errStepPanicked {
			o.errorType = "panic"
		}
		if o.errorType != "" {
			span.SetAttributes(semconv.ErrorTypeKey.String(o.errorType))
			recordError(span, err, false)
		}
		span.End()
	}()
	err = step(bridge.WithChildMeta(ctx, t.Meta))
}
