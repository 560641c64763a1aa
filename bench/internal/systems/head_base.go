//go:build base

package systems

// The substitutes for head.go and old.go in a build with another commit of the library.

import (
	"context"

	"github.com/rebasejobs/rebase"
)

const rebaseName = baseName

func urgentTask() (*rebase.TaskOptions, error) { return nil, ErrUnsupported }

func handleWorkflowChild(*rebase.Worker) (childCall, error) { return nil, ErrUnsupported }

func (batchClient) handleBatches(*rebase.Worker, Handler) error { return ErrUnsupported }

func (Service) fillOld(context.Context, Client) error { return ErrUnsupported }

// The ceiling never runs with another commit, whose internal packages can have other paths.
var claimSQL, succeedSQL, overSQL string
