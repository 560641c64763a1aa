package bulk_test

import (
	"testing"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func second[T any](_ T, err error) error { return err }
