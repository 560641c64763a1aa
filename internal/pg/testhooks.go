package pg

// TestSchema is the schema of each queue whose options name none. Only package internal/test/otherschema sets it.
var TestSchema string
