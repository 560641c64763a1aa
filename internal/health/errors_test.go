package health_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheVerdictKeepsTheStatusInTheMiddleOfAProvidersError(t *testing.T) {
	t.Parallel()
	const text = `translate the record: call the provider of the model: POST "https://models.example.com/v1/chat/completions": ` +
		`503 Service Unavailable {"type": "server_error", "message": "The server had an error while processing your request"}`
	s := newScene(t)
	s.loses("translate", "", errors.New(text))
	require.Contains(t, s.verdict().Findings[0].Sentence, "503 Service Unavailable")
}
