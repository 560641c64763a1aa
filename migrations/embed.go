// Package migrations holds the schema of rebase as numbered SQL files, which Queue.Migrate or goose can apply. Each
// file records itself in rebase.migrations, so Migrate continues where goose has stopped. The reverse does not work,
// because goose keeps a record of its own.
//
// If the queue uses the schema rebase, goose can read the files from this package:
//
//  1. Connect as the owner of the queue's tables.
//  2. Pass [FS] to goose.NewProvider, with WithTableName("goose_rebase") and
//     WithDisableGlobalRegistry(true).
//  3. If Migrate has already applied migrations, insert their versions into
//     goose_rebase before goose runs.
//
// The directory schema of the repository contains the present definitions, with
// their comments. Migrate gives them to a new database in one step. The README of
// that directory explains how to write a new file from them.
//
// The file of a released migration does not change. A new file removes no table
// and no column, but it can replace or drop functions and triggers. An older
// binary goes on working as long as the new row's min_reader is not above the
// newest version that it knows.
package migrations

import "embed"

// FS holds the files, named NNNN_name.sql.
//
//go:embed *.sql
var FS embed.FS
