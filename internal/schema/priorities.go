package schema

// The priorities that the worker w has published in its row. A worker without them, such as an older release, has
// priority 0 for all jobs. The arguments are SQL expressions of type text.

// TaskPriority is the Priority of a task in the worker w.
func TaskPriority(task string) string {
	return `coalesce((w.limits -> ` + task + ` ->> 'priority')::int, 0)`
}

// LanePriorities is a JSON object with the LanePriorities of a task in the worker w, or null.
func LanePriorities(task string) string { return `(w.limits -> ` + task + ` -> 'lane_priorities')` }

// Priority is the priority of the jobs of a task and lane in the worker w.
func Priority(task, lane string) string {
	return `(` + TaskPriority(task) + ` + coalesce((` + LanePriorities(task) + ` ->> ` + lane + `)::int, 0))`
}
