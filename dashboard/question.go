package dashboard

import (
	"context"
	"fmt"
	"net/url"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/selection"
)

// The screen "confirm" for actions that have no list of jobs to preview, but can lose something.

type question struct {
	Heading      string
	Effects      []string
	Others       []string // the effects on other jobs
	Button       string
	Action, Back string // the addresses that confirm and leave the question
	Reason       bool   // the action takes a reason
}

var questions = map[string]func(*view, context.Context) (question, error){
	"restart": (*view).askRestart, "disable": (*view).askDisable, "unsubscribe": (*view).askUnsubscribe, "mark": (*view).askMark,
	"reclaim": (*view).askReclaim, "fire": (*view).askFire,
}

// aboutJob returns the question for an action that takes a running job, and the job of the address. Its heading contains
// the id and the task of the job.
func (v *view) aboutJob(ctx context.Context, a *action.Action, heading, button string) (question, *rebase.Job, error) {
	j, err := v.Queue.Job(ctx, v.jobID())
	if err == nil && j.Status != rebase.StatusRunning && !a.Changes(j.Status) {
		err = &rebase.StateError{ID: j.ID, Status: j.Status}
	}
	if err != nil {
		return question{}, nil, err
	}
	address := v.jobQuery(j.ID)
	q := question{Heading: fmt.Sprintf(heading, j.ID, v.redacted(j).Task), Button: button, Back: selection.Link("job", address)}
	address.Set("do", v.Query.Get("do"))
	q.Action = selection.Link("job", address)
	return q, j, nil
}

func (v *view) askDisable(context.Context) (question, error) {
	id := v.Query.Get("endpoint")
	return question{
		Heading: fmt.Sprintf("Disable the endpoint %s?", id), Button: "Disable", Reason: true,
		Effects: []string{
			"Its deliveries are cancelled when they are due, and published events create no deliveries to it. After you enable it, you can send the cancelled ones again.",
			"To keep all deliveries for later, pause the endpoint's lane instead, on the page of the task.",
		},
		Action: selection.Link("webhooks", url.Values{"do": {"disable"}, "endpoint": {id}, "disabled-version": {versionOf("")}}), Back: "webhooks",
	}, nil
}

func (v *view) askUnsubscribe(context.Context) (question, error) {
	task, topic := v.Query.Get("task"), v.Query.Get("topic")
	return question{
		Heading: fmt.Sprintf("Unsubscribe %s from %s?", task, topic), Button: "Unsubscribe",
		Effects: []string{
			"Later events of the topic create no jobs of this task. Its existing jobs stay until you cancel them.",
			"A worker whose code declares the subscription subscribes again when it starts.",
		},
		Action: selection.Link("task", url.Values{"do": {"unsubscribe"}, "task": {task}, "topic": {topic}}),
		Back:   selection.Link("task", url.Values{"task": {task}}),
	}, nil
}
