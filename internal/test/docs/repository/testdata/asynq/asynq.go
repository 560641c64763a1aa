// Package asynq declares the names that the manual uses of github.com/hibiken/asynq, which the root module must not
// require. bench/moving_asynq_test.go runs the same code with the real package.
package asynq

import "time"

type ListOption any

type TaskInfo struct {
	ID, Type, LastErr string
	Payload           []byte
	Headers           map[string]string
	MaxRetry, Retried int
	NextProcessAt     time.Time
	Deadline          time.Time
}

type Inspector struct {
	ListScheduledTasks, ListRetryTasks, ListPendingTasks func(string, ...ListOption) ([]*TaskInfo, error)

	DeleteTask func(queue, id string) error
}
