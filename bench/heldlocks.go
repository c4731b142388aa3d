package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
)

// modulePath begins the names of Atoll's files in a binary that was built with -trimpath.
const modulePath = "github.com/atollstore/atoll/"

// heldLocks infers from the source which mutexes a line holds, since no profile records that.
// It names a mutex by its package and its expression, so all instances of one count as one.
type heldLocks struct {
	root  string                      // root is the directory of the binary's source.
	files map[string]map[int][]string // The keys are a file's name in the binary, and a line.
}

// at returns the mutexes that the function at a line has locked and not yet unlocked.
func (h *heldLocks) at(file string, line int) []string {
	path, own := strings.CutPrefix(file, modulePath)
	if !own {
		return nil
	}
	lines, known := h.files[file]
	if !known {
		positions := token.NewFileSet()
		if tree, err := parser.ParseFile(positions, filepath.Join(h.root, path), nil, parser.SkipObjectResolution); err == nil {
			lines = lockedLines(positions, tree)
		}
		h.files[file] = lines
	}
	return lines[line]
}

// lockedLines maps the lines of a file to their mutexes. A function literal begins with none: if its
// parent calls it, the parent's frame is on the stack too.
func lockedLines(positions *token.FileSet, file *ast.File) map[int][]string {
	lines := map[int][]string{}
	var walk func(node ast.Node, held []string)
	block := func(statements []ast.Stmt, held []string) {
		for _, statement := range statements {
			mutex, method := mutexCall(statement)
			name := file.Name.Name + " " + mutex
			if method == "Unlock" {
				held = slices.DeleteFunc(slices.Clone(held), func(other string) bool { return other == name })
			}
			for line := positions.Position(statement.Pos()).Line; line <= positions.Position(statement.End()).Line; line++ {
				lines[line] = held
			}
			walk(statement, held)
			if method == "Lock" {
				held = append(slices.Clone(held), name)
			}
		}
	}
	walk = func(node ast.Node, held []string) {
		ast.Inspect(node, func(node ast.Node) bool {
			switch n := node.(type) {
			case *ast.FuncLit:
				outside := lines[positions.Position(n.Pos()).Line]
				block(n.Body.List, nil)
				lines[positions.Position(n.Pos()).Line] = outside
			case *ast.BlockStmt:
				block(n.List, held)
			case *ast.CaseClause:
				block(n.Body, held)
			case *ast.CommClause:
				block(n.Body, held)
			default:
				return true
			}
			return false
		})
	}
	walk(file, nil)
	return lines
}

// mutexCall splits a statement such as w.mu.Lock(). Other statements give empty texts.
func mutexCall(statement ast.Stmt) (mutex, method string) {
	if s, ok := statement.(*ast.ExprStmt); ok {
		if call, ok := s.X.(*ast.CallExpr); ok && len(call.Args) == 0 {
			if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
				return types.ExprString(selector.X), selector.Sel.Name
			}
		}
	}
	return "", ""
}
