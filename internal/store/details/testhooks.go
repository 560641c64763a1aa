package details

import "context"

// Statements are the statements of this package, by their names, for tests of their plans.
var Statements = map[string]string{"resultsSQL": resultsSQL, "saveSQL": SaveSQL}

// Persist lets tests replace the write of a finished step.
func Persist(ctx context.Context, s *Steps, write func(ctx context.Context, again bool) error) error {
	return s.persist(ctx, write)
}
