// Package newpgx tests rebase with the features of pgx that its oldest supported version lacks. It is a module of its
// own, because the root module must compile with that version.
package newpgx
