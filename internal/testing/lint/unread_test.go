package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// parseProduct parses the Go files below some directories, without tests.
func parseProduct(t *testing.T, dirs ...string) (files []*ast.File) {
	t.Helper()
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasSuffix(filepath.Dir(path), "test") {
				return err
			}
			f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			files = append(files, f)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// nodesOf returns the nodes of one type below root.
func nodesOf[N ast.Node](root ast.Node) (list []N) {
	for n := range ast.Preorder(root) {
		if n, is := n.(N); is {
			list = append(list, n)
		}
	}
	return list
}

// Each field of a request is read by a function or type of the server that takes the request.
func TestRequestFieldsAreRead(t *testing.T) {
	read := map[string]bool{}
	noteReads := func(variables *ast.FieldList, scope ast.Node) {
		for _, v := range variables.List {
			request, is := strings.CutPrefix(types.ExprString(v.Type), "*atollv1.")
			if !is || len(v.Names) == 0 {
				continue
			}
			for _, use := range nodesOf[*ast.SelectorExpr](scope) {
				if strings.HasSuffix("."+types.ExprString(use.X), "."+v.Names[0].Name) {
					read[request+"."+strings.TrimPrefix(use.Sel.Name, "Get")] = true
				}
			}
		}
	}
	files := parseProduct(t, "internal/api", "internal/backup", "internal/cluster", "internal/primary", "internal/server")
	for _, f := range files {
		for n := range ast.Preorder(f) {
			switch n := n.(type) {
			case *ast.FuncDecl:
				noteReads(n.Type.Params, n)
			case *ast.FuncLit:
				noteReads(n.Type.Params, n)
			case *ast.StructType:
				noteReads(n.Fields, f)
			}
		}
	}
	checked := 0
	for _, f := range slices.DeleteFunc(files, func(f *ast.File) bool { return f.Name.Name != "atollv1" }) {
		for _, message := range nodesOf[*ast.TypeSpec](f) {
			fields, isStruct := message.Type.(*ast.StructType)
			if !isStruct || !strings.HasSuffix(message.Name.Name, "Request") {
				continue
			}
			for _, field := range fields.Fields.List {
				name := field.Names[0]
				namesMedium := name.Name == "Name" || name.Name == "Medium" // The table of calls reads these by reflection.
				if checked++; name.IsExported() && !namesMedium && !read[message.Name.Name+"."+name.Name] {
					t.Errorf("the server accepts %s.%s, but never reads it", message.Name, name)
				}
			}
		}
	}
	if checked < 300 {
		t.Errorf("found only %d fields", checked)
	}
}

// The compiler takes a flag's variable for used because the flag has its address.
func TestFlagVariablesAreRead(t *testing.T) {
	checked := 0
	for _, f := range parseProduct(t, "cmd/atoll", "internal/client") {
		for _, fn := range nodesOf[*ast.FuncDecl](f) {
			uses := map[string]int{}
			for _, ident := range nodesOf[*ast.Ident](fn) {
				uses[ident.Name]++
			}
			for _, call := range nodesOf[*ast.CallExpr](fn) {
				if !strings.HasSuffix(strings.TrimSuffix(types.ExprString(call.Fun), "P"), "Var") {
					continue
				}
				for _, arg := range call.Args {
					name, isAddress := strings.CutPrefix(types.ExprString(arg), "&")
					if !isAddress || !token.IsIdentifier(name) {
						continue
					}
					if checked++; uses[name] <= 2 { // These are its declaration and this call.
						t.Errorf("%s never reads %s, the variable of a flag", fn.Name, name)
					}
				}
			}
		}
	}
	if checked < 50 {
		t.Errorf("found only %d variables", checked)
	}
}
