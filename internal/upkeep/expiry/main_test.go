package expiry_test

import (
	"testing"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }
