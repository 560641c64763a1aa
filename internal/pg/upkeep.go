package pg

// Upkeep lets the rounds of the claimer and of the recorder also find work for the duties, which then need no polls of
// their own.
type Upkeep interface {
	// Find returns the statement that searches for replacements and nudges. It sets *replaced if replacements must be
	// applied. A nudge needs nothing more from the caller.
	Find(replaced *bool) Statement
	// Found is called after the round if replacements may have to be applied. ended reports that the worker has also
	// ended an attempt of a job with a key.
	Found(ended bool)
}
