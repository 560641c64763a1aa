package schedules

// Statements are the statements that fire schedules, by their names, for tests of their plans.
var Statements = map[string]string{
	"dueSQL": dueSQL, "anySlotDueSQL": anySlotDueSQL, "nextFireSQL": nextFireSQL, "fireSQL": fireSQL, "pruneSlotsSQL": pruneSlotsSQL,
}
