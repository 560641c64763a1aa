package dashboard

import (
	"context"
	"slices"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// Each question before the end of jobs names the other jobs that the action will start or cancel. If these cannot be
// read, the question warns of that, and the action is still possible.

// effects returns clauses that complete the sentence "This …".
func (v *view) effects(ctx context.Context, how listing.Action, ids ...int64) []string {
	e, err := listing.EffectsOf(ctx, v.Pool, how, ids)
	if err != nil {
		_ = v.optional(ctx, "the effects on other jobs", err) // the clause also reports other errors
		return []string{format.UnknownEffects}
	}
	return format.Effects(e)
}

// foresee adds the effects of both buttons to a preview. The end of only the first jobs can start the other selected
// ones.
func (v *view) foresee(p *confirmPage) {
	how := p.does.Ends
	if how == "" || p.N == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(v.r.Context(), v.patience) // counting may have used the time of the page
	defer cancel()
	p.Effects = v.effects(ctx, how, p.ids()...)
	if !p.hasMore() {
		return
	}
	p.EffectsOfTen = p.Effects
	p.Effects = v.effects(ctx, how, p.counted...)
	if p.Least {
		p.Effects = append(p.Effects, "may start or cancel other jobs than this page shows, because only the first "+format.Number(len(p.counted))+" selected jobs were checked")
	}
	if slices.Equal(p.Effects, p.EffectsOfTen) {
		p.EffectsOfTen = nil
	}
}
