package rebase

// A job that needs a key of package sealed stops, so that a deploy lets it continue. Its three attempts would otherwise
// be used within seconds. A call that will store a sealed value stops before it has had its effect.

import (
	"cmp"
	"context"
	"errors"
	"reflect"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/payload"
)

// stoppingForKeys stops the run if the handler returns the error of a missing key, for example from its payload or its
// checkpoint.
func stoppingForKeys(h Handler) Handler {
	return func(ctx context.Context, job *Job) error {
		err := h(ctx, job)
		if err == nil || !payload.KeyMissed() {
			return err
		}
		var text string
		loop.Examine(func() {
			if needsKey(err) {
				text = payload.ErrorText(err)
			}
		})
		if text == "" {
			return err
		}
		s := cmp.Or(JobFrom(ctx), job).journal() // a Middleware may have replaced one of them
		if s == nil {
			return err
		}
		return s.StopForKey(errors.New(text))
	}
}

func needsKey(err error) bool {
	if invalid, ok := errors.AsType[*PayloadError](err); ok && invalid != nil && invalid.needsKey {
		return true
	}
	return payload.NeedsKey(err)
}

// checkKeys stops the job's run if a value of the type T could not be sealed.
func checkKeys[T any](job *Job) error {
	if err := payload.CheckKeys(reflect.TypeFor[T]()); err != nil {
		return job.journal().StopForKey(err)
	}
	return nil
}
