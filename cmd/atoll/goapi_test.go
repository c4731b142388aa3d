package main

import (
	"bytes"
	"flag"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var recordFrom = flag.String("record-from", "", "with -record, the `directory` of the source tree whose Go API is recorded")

// publicPackages are the directories of the packages that other modules can import.
var publicPackages = []string{".", "cbd", "mimei", "python", "web"}

// loadPackage reads a package's types from the compiler's output, which the build
// cache usually has.
func loadPackage(t *testing.T, dir string) (*token.FileSet, *types.Package) {
	t.Helper()
	if _, err := os.ReadDir(dir); err != nil { // This read makes "go test" depend on the sources.
		t.Fatal(err)
	}
	args := []string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}
	if *recordFrom != "" { // A record must have no paths. Otherwise GOFLAGS decides, so that nothing is compiled again.
		args = append(args, "-trimpath")
	}
	list := exec.Command("go", args...)
	list.Dir, list.Stderr = dir, t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list in %s: %v", dir, err)
	}
	importPath, archive, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
	fset := token.NewFileSet()
	pkg, err := importer.ForCompiler(fset, "gc", func(string) (io.ReadCloser, error) { return os.Open(archive) }).Import(importPath)
	if err != nil {
		t.Fatal(err)
	}
	return fset, pkg
}

// internalTypes returns the types of internal packages that a package exposes. apidiff
// compares types of other packages by name only, so it would miss changes to them.
func internalTypes(pkg *types.Package) (found []string) {
	note := func(p *types.Package) string {
		if strings.Contains(p.Path(), "/internal/") {
			return "internal!" + p.Name()
		}
		return p.Name()
	}
	check := func(o types.Object) {
		if text := types.ObjectString(o, note); o.Exported() && strings.Contains(text, "internal!") {
			found = append(found, text)
		}
	}
	for _, name := range pkg.Scope().Names() {
		o := pkg.Scope().Lookup(name)
		named, ok := o.Type().(*types.Named)
		if _, isType := o.(*types.TypeName); !ok || !isType || !o.Exported() {
			check(o)
			continue
		}
		for m := range types.NewMethodSet(types.NewPointer(named)).Methods() {
			check(m.Obj())
		}
		if s, ok := named.Underlying().(*types.Struct); !ok {
			check(o)
		} else {
			for f := range s.Fields() {
				check(f)
			}
		}
	}
	return found
}

// A program that compiled against the released Go packages compiles against these.
func TestReleasedGoAPI(t *testing.T) {
	tiertest.Standard(t)
	for _, dir := range publicPackages {
		name := path.Base(path.Join("atoll", dir))
		t.Run(name, func(t *testing.T) {
			if *recordFrom != "" {
				var b bytes.Buffer
				fset, pkg := loadPackage(t, filepath.Join(*recordFrom, dir))
				if err := gcexportdata.Write(&b, fset, pkg); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(filepath.Join(*recordTo, name+".api"), b.Bytes(), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			_, now := loadPackage(t, filepath.Join("../..", dir))
			released, err := gcexportdata.Read(bytes.NewReader(recorded(t, name+".api")), token.NewFileSet(), map[string]*types.Package{}, now.Path())
			if err != nil {
				t.Fatalf("%v; record the release again with scripts/record-release.sh", err)
			}
			for _, c := range apidiff.Changes(released, now).Changes {
				if !c.Compatible {
					t.Errorf("incompatible with the last release: %s", c.Message)
				}
			}
			for _, text := range internalTypes(now) {
				t.Errorf("an internal type is public, and its changes are not checked: %s", text)
			}
		})
	}
}
