package patterns

// An agent asks a model and calls tools until it has an answer. No crash repeats a stored call, and a deploy waits
// for the running one. Register the handler with PerStep, so that the attempts and the timeout apply to each call, and
// not to the whole conversation.
//
// Limits and pauses ignore steps: a Rate, PauseTask, PauseLane and another job's RateLimited apply only to the start of a
// run, and a running agent continues its calls. To keep a provider's limit, let Model call Spend; see provider.go.

import (
	"context"
	"errors"
	"fmt"

	"github.com/rebasejobs/rebase"
)

const Research rebase.Task[string] = "research" // the payload is the question

// A Reply requests a tool, or contains the answer.
type Reply struct{ Tool, Answer string }

type Agent struct {
	Model func(ctx context.Context, conversation []string) (Reply, error)
	Call  func(ctx context.Context, tool string) (string, error)
}

func (a Agent) Handle(ctx context.Context, job *rebase.Job, question string) error {
	conversation := []string{question} // each run rebuilds it from the steps, which store only their own parts
	for turn := range 100 {
		reply, err := rebase.Step(ctx, job, fmt.Sprint("model ", turn), func(ctx context.Context) (Reply, error) {
			return a.Model(ctx, conversation)
		})
		if err != nil {
			return err
		}
		if reply.Tool == "" {
			return job.SetResult(reply.Answer)
		}
		output, failed, err := rebase.Try(ctx, job, fmt.Sprint("tool ", turn), func(ctx context.Context) (string, error) { return a.Call(ctx, reply.Tool) }, nil)
		if err != nil {
			return err
		}
		if failed != nil {
			output = failed.Error() // the model decides what to do
		}
		conversation = append(conversation, reply.Tool, output)
	}
	return rebase.Permanent(errors.New("no answer after 100 turns"))
}
