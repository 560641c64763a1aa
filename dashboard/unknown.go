package dashboard

import (
	"context"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/selection"
)

// A page whose time is over is still useful without some of its parts. It then names them at its top, because an
// operator would read a missing part as "there is none". A screen must drop an error only through optional.

// optional returns the error of reading a part of the page. If the time is over, it instead records that the part is
// unknown.
func (v *view) optional(ctx context.Context, part string, err error) error {
	if err == nil || !selection.TimedOut(ctx, err) {
		return err
	}
	if !slices.Contains(v.unknown, part) {
		v.unknown = append(v.unknown, part)
	}
	return nil
}

// A part is an optional part of a page.
type part struct {
	name string
	read func() error
}

// readParts reads the parts, of which the most important must be the first.
func (v *view) readParts(ctx context.Context, parts ...part) error {
	for _, p := range parts {
		if err := v.optional(ctx, p.name, p.read()); err != nil {
			return err
		}
	}
	return nil
}

// Unknown lists the parts that the page lacks.
func (v *view) Unknown() string { return strings.Join(v.unknown, "; ") }
