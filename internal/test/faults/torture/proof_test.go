//go:build unix

package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The proof changes words of the library's code. A moved file must not end it.
func TestTheWordsOfEachPlantedFaultAreInTheCode(t *testing.T) {
	t.Parallel()
	for _, fault := range proofs {
		_, err := fault.overlay(t.Context(), t.TempDir())
		require.NoError(t, err, fault.name)
	}
}
