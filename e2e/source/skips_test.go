//go:build !race

package source

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

// goFiles returns the paths of all Go files of the tree, also those of nested modules.
func goFiles(t *testing.T) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (path == "bin" || entry.Name() == ".git" || entry.Name() == "node_modules"):
			return fs.SkipDir
		case strings.HasSuffix(path, ".go"):
			paths = append(paths, filepath.ToSlash(path))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func parseGo(t *testing.T, path string, source any) *ast.File {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// skipsDirectly reports whether a file that imports package testing uses a method that skips.
func skipsDirectly(f *ast.File) bool {
	var isTest, skips bool
	ast.Inspect(f, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.ImportSpec:
			isTest = isTest || node.Path.Value == `"testing"`
		case *ast.ExprStmt: // a Skip whose result is used is not that of a test
			call, ok := node.X.(*ast.CallExpr)
			if !ok {
				break
			}
			if method, ok := call.Fun.(*ast.SelectorExpr); ok && method.Sel.Name == "Skip" {
				receiver, ok := method.X.(*ast.Ident)
				skips = skips || !ok || receiver.Name != "testenv"
			}
		case *ast.SelectorExpr:
			skips = skips || node.Sel.Name == "Skipf" || node.Sel.Name == "SkipNow"
		}
		return true
	})
	return isTest && skips
}

// TestOnlyTestenvSkips checks that no test can be skipped unnoticed.
func TestOnlyTestenvSkips(t *testing.T) {
	for _, path := range goFiles(t) {
		if !strings.HasPrefix(path, "e2e/testenv/") && skipsDirectly(parseGo(t, path, nil)) {
			t.Errorf("%s skips a test by itself: use package e2e/testenv, which lists the test and fails it in CI", path)
		}
	}
}

func TestSkipsAreFound(t *testing.T) {
	for statement, want := range map[string]bool{
		`t.Skip("why")`:          true,
		`f.T.SkipNow()`:          true,
		`missing := t.Skipf`:     true,
		`testenv.Skip(t, "why")`: false,
	} {
		f := parseGo(t, "p_test.go", `package p; import "testing"; func f(t *testing.T) { `+statement+` }`)
		if got := skipsDirectly(f); got != want {
			t.Errorf("skipsDirectly(%s) = %t, want %t", statement, got, want)
		}
	}
}
