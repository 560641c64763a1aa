package bulk

// A deletion leaves the success by which Redrive judges a dead letter, unless it also deletes that dead letter. So it
// postpones such successes to its end.

import (
	"context"
	"maps"
	"slices"

	"github.com/rebasejobs/rebase/internal/store/listing"
)

// withoutDoubtful returns the jobs of a batch without the successes that a dead letter may need.
func (b *Operation) withoutDoubtful(ctx context.Context, ids []int64) ([]int64, error) {
	ids = slices.Clone(ids)
	if b.judged {
		return ids, nil
	}
	doubtful, err := b.keys.Evidence.Doubtful(ctx, b.Pool, ids)
	for _, id := range doubtful {
		b.doubtful[id] = true
	}
	return slices.DeleteFunc(ids, listing.SetOf(doubtful).Has), err
}

// deleteDoubtful deletes the postponed successes that no dead letter needs.
func (b *Operation) deleteDoubtful(ctx context.Context, f *listing.Filter) error {
	b.judged = true
	if len(b.doubtful) == 0 || b.room() == 0 {
		return nil
	}
	ids := slices.Sorted(maps.Keys(b.doubtful))
	needed, err := b.keys.Superseding(ctx, b.Pool, ids)
	if err != nil {
		return err
	}
	for _, l := range needed {
		b.deny(ctx, l)
	}
	return b.changeAll(ctx, f, slices.DeleteFunc(ids, b.deniedIDs.Has))
}
