package behaviour_test

// Topics in the model: both tasks subscribe to one topic.

import (
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase"
)

const modelTopic rebase.Topic[int] = "event"

// publish makes one job for each subscriber, if and only if the transaction commits.
func (m *model) publish(rt *rapid.T) {
	ctx, commit := m.t.Context(), rapid.Bool().Draw(rt, "commit")
	o := &rebase.EnqueueOptions{MaxAttempts: rapid.IntRange(1, 3).Draw(rt, "max")}
	m.exec("insert into rebase.subscriptions (topic, task) select $1, unnest($2::text[]) on conflict do nothing", string(modelTopic), modelTasks)
	tx, err := m.roles.producer.Begin(ctx)
	require.NoError(rt, err)
	defer func() { _ = tx.Rollback(ctx) }()
	n, err := modelTopic.PublishTx(ctx, m.producer, tx, 0, o)
	require.NoError(rt, err)
	require.Len(rt, modelTasks, n)
	if commit {
		require.NoError(rt, tx.Commit(ctx))
		for _, task := range modelTasks {
			m.adopt(rt, rebase.Item{Task: task, Options: o})
		}
	}
}
