package repository_test

// These tests run the code with which docs/guides/workflows.md continues after a failure.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

type call = func(context.Context) (string, error)

func notify(ctx context.Context, job *rebase.Job, push call) error {
	_, _, err := rebase.Try(ctx, job, "push", push, &rebase.TryOptions{MaxAttempts: 1})
	return err
}

func collect(ctx context.Context, job *rebase.Job, card, invoice call) error {
	_, failed, err := rebase.Try(ctx, job, "card", card, nil)
	if failed != nil {
		_, err = rebase.Step(ctx, job, "invoice", invoice)
	}
	return err
}

func shipOrMark(ctx context.Context, job *rebase.Job, ship, markFailed call) error {
	_, failed, err := rebase.Try(ctx, job, "ship", ship, nil)
	if failed == nil {
		return err
	}
	if _, err := rebase.Step(ctx, job, "mark as failed", markFailed); err != nil {
		return err
	}
	return failed
}

func convert(ctx context.Context, job *rebase.Job, encode, deleteFile call) error {
	_, failed, err := rebase.Try(ctx, job, "encode", encode, nil)
	if err != nil {
		return err
	}
	if _, err := rebase.Step(ctx, job, "delete the file", deleteFile); err != nil || failed == nil {
		return err
	}
	return failed
}

func mailAll(ctx context.Context, job *rebase.Job, addresses []string, mail func(string) call) (bounced []string, err error) {
	for _, address := range addresses {
		_, failed, err := rebase.Try(ctx, job, "mail "+address, mail(address), nil)
		if err != nil {
			return nil, err
		}
		if failed != nil {
			bounced = append(bounced, address)
		}
	}
	return bounced, nil
}

func useTool(ctx context.Context, job *rebase.Job, turn int, tool call) (string, error) {
	output, failed, err := rebase.Try(ctx, job, fmt.Sprint("tool ", turn), tool, nil)
	if failed != nil {
		return "The tool has failed: " + failed.Message, nil
	}
	return output, err
}

func TestTheDocumentedWaysToContinueAreTheTestedOnes(t *testing.T) {
	inRoot(t)
	t.Parallel()
	const guide = "docs/guides/workflows.md"
	_, section, _ := strings.Cut(documents(t)[guide], "\n## Continue after a failure\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks, _ := split(guide, section)
	source, err := os.ReadFile("internal/test/docs/repository/docs_failures_test.go")
	require.NoError(t, err)
	require.Len(t, blocks, 7)
	for _, b := range blocks {
		require.Contains(t, string(source), b.text)
	}
}

const documentedRefusal = `rebase: step "invoice" has not begun, because step "card" has failed (to continue after a failure, use Try): declined
`

func TestTheDocumentedWaysToContinueAreNotRefused(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	var calls []string
	service := func(name string) call {
		return func(context.Context) (string, error) {
			calls = append(calls, name)
			if strings.HasPrefix(name, "bad") {
				return "", errors.New("declined")
			}
			return name, nil
		}
	}
	bad := service("bad")
	for task, c := range map[rebase.Task[any]]struct {
		handler rebase.Handler
		want    string // the calls, and the job's end
	}{
		"best effort": {func(ctx context.Context, job *rebase.Job) error { return notify(ctx, job, bad) }, "bad next: succeeded"},
		"fallback": {func(ctx context.Context, job *rebase.Job) error {
			return collect(ctx, job, bad, service("invoice"))
		}, "bad bad bad invoice next: succeeded"},
		"mark": {func(ctx context.Context, job *rebase.Job) error {
			return shipOrMark(ctx, job, bad, service("mark"))
		}, `bad bad bad mark: step "ship" failed in try 3: declined`},
		"clean-up": {func(ctx context.Context, job *rebase.Job) error {
			return convert(ctx, job, service("encode"), service("delete"))
		}, "encode delete next: succeeded"},
		"clean-up after a failure": {func(ctx context.Context, job *rebase.Job) error {
			return convert(ctx, job, bad, service("delete"))
		}, `bad bad bad delete: step "encode" failed in try 3: declined`},
		"loop": {func(ctx context.Context, job *rebase.Job) error {
			bounced, err := mailAll(ctx, job, []string{"ann", "bad", "cy"}, service)
			calls = append(calls, bounced...)
			return err
		}, "ann bad bad bad cy bad next: succeeded"},
		"agent": {func(ctx context.Context, job *rebase.Job) error {
			output, err := useTool(ctx, job, 1, bad)
			calls = append(calls, strings.Fields(output)...)
			return err
		}, "bad bad bad The tool has failed: declined next: succeeded"},
		"without Try": {func(ctx context.Context, job *rebase.Job) error {
			_, _ = rebase.Step(ctx, job, "card", bad)
			_, err := rebase.Step(ctx, job, "invoice", service("invoice"))
			return err
		}, "bad bad bad: " + strings.TrimSpace(documentedRefusal)},
	} {
		calls = nil
		w := r.Worker(nil)
		w.Register(string(task), func(ctx context.Context, job *rebase.Job) error {
			if err := c.handler(ctx, job); err != nil {
				return err
			}
			_, err := rebase.Step(ctx, job, "next", service("next"))
			return err
		}, nil)
		job := rebasetest.Finish(t, r.Pool, w, task, r.Enqueue(string(task), nil))
		end := job.LastError
		if job.Status == rebase.StatusSucceeded {
			end = "succeeded"
		}
		require.Equal(t, c.want, strings.Join(calls, " ")+": "+end, task)
	}
}
