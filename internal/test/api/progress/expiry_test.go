package progress

// Jobs with an expiry have their own statements. Until it comes, they must start like all others.

import "github.com/rebasejobs/rebase"

func expiry() feature {
	return feature{options: func(w *world, o *rebase.EnqueueOptions) { o.ExpiresIn = pick(w, 0, long) }}
}
