package repository_test

// This test compares the exported API with its record in api/*.txt. An addition, change or
// removal appears in a review as lines of these files, so it cannot happen by accident. After a
// change that is meant:
//
//	go test ./internal/test/docs/repository -run TestTheExportedAPIIsTheRecordedOne -update

import (
	"bytes"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/printer"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

// packages are those that users can import, by the names of their files.
var packages = map[string]string{
	"rebase": ".", "rebasetest": "rebasetest", "webhook": "webhook", "prom": "prom", "otel": "otel", "dashboard": "dashboard",
	"cluster": "cluster", "migrations": "migrations", "schema": "schema", "sealed": "sealed", "patterns": "examples/patterns",
}

// The promise covers each package that a program can import, even an example.
func TestEachImportablePackageIsRecorded(t *testing.T) {
	inRoot(t)
	t.Parallel()
	importable := map[string]bool{}
	require.NoError(t, filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		name := entry.Name()
		private := name == "internal" || name == "testdata" || strings.HasPrefix(name, ".")
		if entry.IsDir() && private {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.PackageClauseOnly)
		if err == nil && file.Name.Name != "main" {
			importable[filepath.ToSlash(filepath.Dir(path))] = true
		}
		return err
	}))
	require.ElementsMatch(t, slices.Collect(maps.Values(packages)), slices.Collect(maps.Keys(importable)))
}

func TestTheExportedAPIIsTheRecordedOne(t *testing.T) {
	inRoot(t)
	t.Parallel()
	for name, dir := range packages {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file, have := filepath.Join("api", name+".txt"), exportedAPI(t, dir)
			if *harness.Update {
				require.NoError(t, os.WriteFile(file, []byte(have), 0o644))
			}
			recorded, err := os.ReadFile(file)
			require.NoError(t, err)
			require.Equal(t, string(recorded), have, "meant? then run this test with -update, and write it into CHANGELOG.md")
		})
	}
}

// A program can combine an older prom or otel with a newer root module. So the internal names that they use must stay like exported ones.
func TestTheInternalNamesThatNestedModulesUseAreRecordedAndUnchanged(t *testing.T) {
	inRoot(t)
	t.Parallel()
	records := map[string]string{}
	for _, name := range []string{"health", "bridge"} {
		recorded, err := os.ReadFile("api/internal_" + name + ".txt")
		require.NoError(t, err)
		require.Subset(t, harness.APILines(exportedAPI(t, "internal/"+name)), harness.APILines(string(recorded)))
		records[name] = string(recorded)
	}

	for _, f := range slices.Concat(parsePackage(t, token.NewFileSet(), "prom"), parsePackage(t, token.NewFileSet(), "otel")) {
		for _, spec := range f.Imports {
			if _, name, ok := strings.Cut(spec.Path.Value, "rebasejobs/rebase/internal/"); ok {
				require.Contains(t, records, strings.TrimSuffix(name, `"`), "the names of this package are not recorded")
			}
		}
		for n := range ast.Preorder(f) {
			if s, ok := n.(*ast.SelectorExpr); ok && records[types.ExprString(s.X)] != "" {
				require.Regexp(t, `(?m)^(func |type |var |\t)`+s.Sel.Name+`\b`, records[types.ExprString(s.X)], "add the name to api/internal_%s.txt", s.X)
			}
		}
	}
}

// parsePackage returns the files of a package, without its tests.
func parsePackage(t *testing.T, fset *token.FileSet, dir string) (files []*ast.File) {
	found, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	for _, path := range found {
		if !strings.HasSuffix(path, "_test.go") {
			f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
			require.NoError(t, err)
			files = append(files, f)
		}
	}
	require.NotEmpty(t, files, "no package in "+dir)
	return files
}

// exportedAPI prints every exported declaration of the package, sorted, without comments.
func exportedAPI(t *testing.T, dir string) string {
	fset := token.NewFileSet()
	p, err := doc.NewFromFiles(fset, parsePackage(t, fset, dir), dir)
	require.NoError(t, err)
	var decls []string
	add := func(d ast.Decl) {
		var b bytes.Buffer
		require.NoError(t, printer.Fprint(&b, fset, d))
		decls = append(decls, b.String())
	}
	values := func(all []*doc.Value) {
		for _, v := range all {
			v.Decl.Doc = nil
			add(bare(v.Decl))
		}
	}
	functions := func(all []*doc.Func) {
		for _, f := range all {
			add(&ast.FuncDecl{Recv: f.Decl.Recv, Name: f.Decl.Name, Type: f.Decl.Type})
		}
	}
	values(p.Consts)
	values(p.Vars)
	functions(p.Funcs)
	for _, typ := range p.Types {
		add(bare(typ.Decl))
		values(typ.Consts)
		values(typ.Vars)
		functions(typ.Funcs)
		functions(typ.Methods)
	}
	slices.Sort(decls)
	return strings.Join(decls, "\n\n") + "\n"
}

// bare drops comments: they may change.
func bare(d *ast.GenDecl) *ast.GenDecl {
	d.Doc = nil
	ast.Inspect(d, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Field:
			n.Doc, n.Comment = nil, nil
		case *ast.ValueSpec:
			n.Doc, n.Comment = nil, nil
		case *ast.TypeSpec:
			n.Doc, n.Comment = nil, nil
		}
		return true
	})
	return d
}
