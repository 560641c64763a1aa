//go:build unix

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The proof changes words of the library's code. A moved file must not end it.
func TestTheWordsOfEachPlantedFaultAreInTheCode(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, fault := range proofs {
		_, err := fault.overlay(t.Context(), t.TempDir())
		require.NoError(t, err, fault.name)
	}
}
