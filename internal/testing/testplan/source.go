package testplan

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Test is a top-level test, fuzz target or example in the source.
type Test struct {
	ID
	// File is the path from the root of the tree.
	File string
	// Standard and Extended report that the test's body calls that function of package tiertest.
	Standard, Extended bool
}

// slow reports whether the test needs a row of its own. The tests below e2e are slow without a mark.
func (t Test) slow() bool { return t.Standard || t.Extended || within(t.File, "e2e") }

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)([^a-z]|$)`)

// scan returns the tests of a tree in the order of their files.
func scan(tree fs.FS) (tests []Test, err error) {
	err = fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && name != "." && !inModule(tree, name) {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, "_test.go") {
			return nil
		}
		found, err := scanFile(tree, name)
		tests = append(tests, found...)
		return err
	})
	return tests, err
}

// inModule reports whether a directory can hold packages of the root's module.
func inModule(tree fs.FS, dir string) bool {
	_, err := fs.Stat(tree, path.Join(dir, "go.mod"))
	base := path.Base(dir)
	return err != nil && dir != "bin" && base != "testdata" && base[0] != '.' && base[0] != '_'
}

// scanFile refuses a call of tiertest.Extended in a helper, because the tests that use it would look quick.
func scanFile(tree fs.FS, name string) (tests []Test, err error) {
	source, err := fs.ReadFile(tree, name)
	if err != nil {
		return nil, err
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, decl := range file.Decls {
		marks := tierMarks(decl)
		t := Test{File: name, Standard: slices.Contains(marks, "Standard"), Extended: slices.Contains(marks, "Extended")}
		fn, ok := decl.(*ast.FuncDecl)
		switch {
		case ok && fn.Recv == nil && fn.Name.Name != "TestMain" && testName.MatchString(fn.Name.Name):
			t.ID = ID{path.Dir(name), fn.Name.Name}
			tests = append(tests, t)
		case t.Extended:
			return nil, fmt.Errorf("%s calls tiertest.Extended outside a test's own body", name)
		}
	}
	return tests, nil
}

// tierMarks returns the names of package tiertest that a declaration uses.
func tierMarks(decl ast.Decl) (names []string) {
	for node := range ast.Preorder(decl) {
		if s, ok := node.(*ast.SelectorExpr); ok && types.ExprString(s.X) == "tiertest" {
			names = append(names, s.Sel.Name)
		}
	}
	return names
}

// within reports whether a path is dir or lies below it.
func within(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }
