// Command portable type-checks packages and all that they import for macOS and Windows, and
// fails if they depend on the server's large libraries. It reads source and compiles nothing,
// so it takes seconds where a build with a cold cache takes minutes.
//
//	go run ./scripts/portable PACKAGE...
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// serverOnly are the beginnings of import paths that no client needs.
var serverOnly = []string{"go.etcd.io/", "github.com/cockroachdb/pebble", "github.com/hanwen/go-fuse"}

// listed is what "go list" says of a package.
type listed struct {
	ImportPath string
	Dir        string
	Standard   bool
	GoFiles    []string
	ImportMap  map[string]string
}

// checker keeps parsed files, most of which all systems share.
type checker struct {
	positions *token.FileSet
	parsed    map[string]*ast.File
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

func main() {
	c := checker{token.NewFileSet(), map[string]*ast.File{}}
	status := 0
	for _, target := range []struct{ system, arch string }{{"darwin", "arm64"}, {"windows", "amd64"}} {
		if err := c.check(target.system, target.arch, os.Args[1:]); err != nil {
			fmt.Fprintf(os.Stderr, "does not build for %s/%s:\n%v\n", target.system, target.arch, err)
			status = 1
		}
	}
	os.Exit(status)
}

// list returns the packages and their dependencies, each after all that it imports.
func list(system, arch string, patterns []string) ([]listed, error) {
	cmd := exec.Command("go", append([]string{"list", "-deps", "-json=ImportPath,Dir,Standard,GoFiles,ImportMap"}, patterns...)...)
	cmd.Env = append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	var all []listed
	for decoder := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listed
		if err := decoder.Decode(&p); err == io.EOF {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
}

// check returns all errors that the compiler's type checker would find for one system.
func (c checker) check(system, arch string, patterns []string) error {
	all, err := list(system, arch, patterns)
	if err != nil {
		return err
	}
	var problems []error
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for _, p := range all {
		for _, prefix := range serverOnly {
			if strings.HasPrefix(p.ImportPath, prefix) {
				return fmt.Errorf("the client depends on %s, which only servers need", p.ImportPath)
			}
		}
		if checked[p.ImportPath] != nil {
			continue
		}
		files, err := c.parse(p)
		if err != nil {
			return err
		}
		config := types.Config{
			IgnoreFuncBodies: p.Standard,
			Sizes:            types.SizesFor("gc", arch),
			Error:            func(err error) { problems = append(problems, err) },
			Importer: importerFunc(func(path string) (*types.Package, error) {
				if vendored, ok := p.ImportMap[path]; ok {
					path = vendored
				}
				if checked[path] == nil {
					return nil, errors.New("go list did not name it")
				}
				return checked[path], nil
			}),
		}
		checked[p.ImportPath], _ = config.Check(p.ImportPath, c.positions, files, nil) // Error has seen it
	}
	return errors.Join(problems...)
}

func (c checker) parse(p listed) (files []*ast.File, err error) {
	for _, name := range p.GoFiles {
		path := filepath.Join(p.Dir, name)
		if c.parsed[path] == nil {
			if c.parsed[path], err = parser.ParseFile(c.positions, path, nil, parser.SkipObjectResolution); err != nil {
				return nil, err
			}
		}
		files = append(files, c.parsed[path])
	}
	return files, nil
}
