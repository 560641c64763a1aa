package harness

import (
	"strings"

	"github.com/rebasejobs/rebase/internal/pg"
)

// LimitsACensus recognises the time limit with which each round of a census begins. A test that runs all rounds in one
// transaction must leave it out: the limit counts from the beginning of the transaction, and lasts until its end.
func LimitsACensus(st pg.Statement) bool {
	return strings.Contains(st.SQL, `set_config('statement_timeout', greatest(`)
}
