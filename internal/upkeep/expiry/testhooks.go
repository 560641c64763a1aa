package expiry

// Statements are the statements of this package, by their names, for tests of their plans.
var Statements = map[string]string{
	"firstReminderSQL": firstSQL, "dueRemindersSQL": dueSQL, "nextReminderSQL": nextSQL, "checkExpirySQL": checkSQL,
}
