// Package schemas tests several queues in one database. Package otherschema runs the other suites under another name.
package schemas
