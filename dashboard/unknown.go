package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/selection"
)

// A page whose time is over is still useful without some of its parts. It then names them at its top, because an
// operator would read a missing part as "there is none". A screen must drop an error only through optional.

// optional takes the error of reading a part of the page, and show returns it. If the time is over, the part is only
// unknown. So a screen must read its most important parts first.
func (v *view) optional(ctx context.Context, part string, err error) {
	if !v.tooLate(ctx, part, err) {
		v.broken = cmp.Or(v.broken, err)
	}
}

// tooLate reports whether the time was over for a part, and then records it as unknown.
func (v *view) tooLate(ctx context.Context, part string, err error) bool {
	late := err != nil && selection.TimedOut(ctx, err)
	if late && !slices.Contains(v.unknown, part) {
		v.unknown = append(v.unknown, part)
	}
	return late
}

// Unknown lists the parts that the page lacks.
func (v *view) Unknown() string { return strings.Join(v.unknown, "; ") }
