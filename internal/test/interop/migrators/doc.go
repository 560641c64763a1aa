// Package migrators tests that goose, golang-migrate and sqlc accept the schema in the ways that docs/deploying.md describes. The test
// of sqlc builds that program, so it runs only in the long form.
package migrators
