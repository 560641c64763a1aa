// Package sick_test tests workers on a database that is neither healthy nor down.
package sick_test

import (
	"testing"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }
