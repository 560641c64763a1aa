package schema_test

// Flyway splits a script into statements with its own parser, which knows only a part of PostgreSQL's syntax. These
// tests keep our SQL within that part, and need no Java. The rules hold from Flyway 11.8.

import (
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestFlywayCanSplitEachFileOfSQL(t *testing.T) {
	t.Parallel()
	for _, dir := range []string{"migrations", "schema", "webhook/internal/table/migrations"} {
		paths, err := filepath.Glob(filepath.Join(harness.Root(dir), "*.sql"))
		require.NoError(t, err)
		require.NotEmpty(t, paths, dir)
		for _, path := range paths {
			sql, err := os.ReadFile(path)
			require.NoError(t, err)
			require.Empty(t, flywayObstacle(string(sql)), path)
		}
	}
}

// The script also has statements that are in no file, and some of them only for an upgrade or for another schema.
func TestFlywayCanSplitTheScript(t *testing.T) {
	t.Parallel()
	other, _ := pg.NewSchema("other")
	require.Empty(t, flywayObstacle(schema.Script(pg.Schema{}, 0)), "a new database")
	require.Empty(t, flywayObstacle(schema.Script(pg.Schema{}, 1)), "an upgrade")
	require.Empty(t, flywayObstacle(schema.Script(other, 0)), "another schema")
}

// flywayExamples are bodies that PostgreSQL accepts, with the obstacle in each, if any.
var flywayExamples = []struct{ body, obstacle string }{
	{``, ""},
	{`select case when a then 1 end + case when a then 2 end; select case when a then 3 end;`, ""},
	{`select case when a then (case when a then 1 end) end;`, ""},
	{`select abs(case when a then case when a then 1 end end);`, ""},
	{`select t.end as "end", t.case as "case" from (select 1 as end, 2 as case) t;`, ""},
	{`select 'it''s the end; $1', '\', E'\'; end;', e'\n', $x$ end; $$ $x$ as end_$1;`, ""},
	{"select 1 -- it's the end;\n/* case /* $1 */ it's */;", ""},
	{`select case when a then case when a then 1 end end;`, nestedCase},
	{`SELECT CASE WHEN a THEN 1 ELSE CASE WHEN a THEN 2 END END;`, nestedCase},
	{`select case case when a then 1 end when 1 then 2 end;`, nestedCase},
	{`select 1 as end;`, keywordAsName},
	{`select 1 as case;`, keywordAsName},
	{`select (t).end from (select 1 as end) t;`, keywordAsName},
	{`select $1;`, numberedParameter},
	{`select abs($1::int);`, numberedParameter},
	{`select e'it\'s';`, escapedQuote},
	{`select '${name}';`, placeholder},
	{`select $$ ${name} $$;`, placeholder},
	{"select 1; -- ${name}\n", placeholder},
}

func TestEachObstacleForFlywayIsFound(t *testing.T) {
	t.Parallel()
	for _, example := range flywayExamples {
		found := flywayObstacle("create procedure p(a boolean) begin atomic " + example.body + " end;")
		require.Equal(t, example.obstacle, strings.TrimPrefix(found, "line 1: "), example.body)
	}
	require.Empty(t, flywayObstacle(`begin; select case when true then case when true then 1 end end; end;`),
		"outside begin atomic, Flyway ignores case and end")
}

const (
	nestedCase        = "Flyway counts only the outer case, so put the inner one into parentheses"
	keywordAsName     = "Flyway takes the names case and end for keywords, so put them into double quotes"
	numberedParameter = "Flyway takes each $ for the start of a dollar quote, so use the parameter's name"
	escapedQuote      = `Flyway ends a string in e'' at \', so write '' instead`
	placeholder       = "Flyway takes ${ for the start of a placeholder, even in a string or a comment"
)

// flywayObstacle describes a construct of sql that Flyway misreads, with its line. It returns "" if there is none.
func flywayObstacle(sql string) string {
	at := func(offset int, obstacle string) string {
		return fmt.Sprintf("line %d: %s", 1+strings.Count(sql[:offset], "\n"), obstacle)
	}
	if offset := strings.Index(sql, "${"); offset >= 0 {
		return at(offset, placeholder)
	}
	var body atomicBody
	parentheses := 0
	for offset, token := range sqlTokens(sql) {
		switch {
		case token == "$":
			return at(offset, numberedParameter)
		case strings.HasPrefix(token, "e'") && strings.Contains(strings.ReplaceAll(token, `\\`, ""), `\'`):
			return at(offset, escapedQuote)
		case token == "(":
			parentheses++
		case token == ")":
			parentheses--
		case parentheses == 0: // Flyway ignores keywords and semicolons within parentheses
			if obstacle := body.read(strings.ToLower(token)); obstacle != "" {
				return at(offset, obstacle)
			}
		}
	}
	return ""
}

// An atomicBody checks that case and end alternate in each statement of a begin atomic body.
type atomicBody struct {
	open, inCase bool
	previous     string
}

// read takes the next token, and returns the obstacle that the token reveals, if any.
func (b *atomicBody) read(token string) (obstacle string) {
	previous := b.previous
	b.previous = token
	beginsStatement := previous == ";" || previous == "atomic"
	switch {
	case !b.open:
		b.open = previous == "begin" && token == "atomic"
	case token == "case" && b.inCase:
		return nestedCase
	case token == "case":
		b.inCase = true
	case token == "end" && b.inCase:
		b.inCase = false
	case token == "end" && beginsStatement:
		b.open = false
	case token == "end", token == ";" && b.inCase:
		return keywordAsName
	}
	return ""
}

const sqlName = `(?:[\pL_][\pL\d_$]*|(?:"[^"]*")+)`

// sqlToken matches the next token, or the opening of a dollar quote or of a block comment.
var sqlToken = regexp.MustCompile(`(?s)^(?:` + strings.Join([]string{
	`--[^\n]*`,
	`/\*`,
	`[eE]'(?:[^'\\]|\\.|'')*'`,
	`'[^']*'`,
	`\$(?:[\pL_][\pL\d_]*)?\$`,
	sqlName + `(?:\.` + sqlName + `){0,2}`, // Flyway joins at most three names
	`.`,
}, "|") + `)`)

// sqlTokens yields the tokens of sql with their offsets. It omits white space, comments and dollar-quoted strings.
func sqlTokens(sql string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for rest := sql; rest != ""; {
			offset := len(sql) - len(rest)
			token := sqlToken.FindString(rest)
			rest = rest[len(token):]
			switch {
			case strings.TrimSpace(token) == "", strings.HasPrefix(token, "--"):
			case token == "/*":
				rest = afterBlockComment(rest)
			case token != "$" && token[0] == '$':
				_, rest, _ = strings.Cut(rest, token)
			default:
				if !yield(offset, token) {
					return
				}
			}
		}
	}
}

// afterBlockComment returns the text that follows the comment in which sql begins. Block comments can be nested.
func afterBlockComment(sql string) string {
	for {
		comment, rest, _ := strings.Cut(sql, "*/")
		inner := strings.Index(comment, "/*")
		if inner < 0 {
			return rest
		}
		sql = afterBlockComment(sql[inner+2:])
	}
}
