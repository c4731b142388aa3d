package lint

import (
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// layers gives every package its level; a package imports only lower ones. A
// new package does not pass until it has a line here.
var layers = map[string]int{
	"scripts/portable": 0, // a check of make lint
	"scripts/runtests": 1,
	"internal/lint":    0,
	"internal/retry":   0,

	"internal/sim/overlay": 0,

	"internal/atoll": 0,
	"internal/host":  1,
	"python":         1, // the embedded module
	"web":            1, // the console

	"internal/textfile": 1,
	"internal/periodic": 1,
	"internal/holes":    1,
	"internal/await":    1,

	"internal/budget": 2,
	"internal/crypt":  2,
	"internal/kv":     2,
	"internal/lua":    2,
	"internal/pki":    2,
	"internal/mux":    2,
	"internal/qos":    2,
	"internal/value":  2,

	"internal/discovery": 2,
	"internal/diskimage": 2,
	"internal/failover":  2,
	"internal/rbdstream": 2,
	"internal/rdb":       2,
	"internal/replay":    2,

	"internal/segment": 3,
	"internal/wire":    3,
	"internal/catalog": 3,

	"internal/node":   4,
	"internal/stream": 4,

	"internal/history": 4,

	"internal/remote/objstore": 2,
	"internal/remote":          3,

	"internal/medium":     5,
	"internal/controller": 5,
	"internal/heal":       5,

	"internal/locate":          7,
	"internal/medium/pebblefs": 7,
	"internal/medium/volume":   6,

	"internal/medium/fs": 8,
	"internal/medium/db": 8,

	"internal/gateway/nbd":                7,
	"internal/gateway/blockdev":           7,
	"internal/api":                        7,
	"internal/files":                      2,
	"internal/api/atollv1":                1, // generated
	"internal/api/atollv1/atollv1connect": 2,

	"internal/gateway/curve": 9,

	"internal/gateway/fuse":  9,
	"internal/gateway/resp":  9,
	"internal/gateway/http":  9,
	"internal/gateway/s3":    9,
	"internal/gateway/mimei": 14,
	"mimei":                  9, // its client for Go

	"internal/cli/client": 8,
	"internal/transfer":   8,
	"internal/dbtransfer": 8,
	"internal/attach":     8,
	".":                   8, // the client for Go
	"cbd":                 8,

	// The parts of a server.
	"internal/listen":         8,
	"internal/auth":           8,
	"internal/settings":       8,
	"internal/member":         9,
	"internal/mediaset":       9,
	"internal/naming":         8,
	"internal/quota":          10,
	"internal/mediastats":     11,
	"internal/export":         12,
	"internal/ingest":         13,
	"internal/disks":          14,
	"internal/route":          14,
	"internal/health":         15,
	"internal/maintenance":    15,
	"internal/offsite":        15,
	"internal/frontend":       15,
	"internal/mirror":         15,
	"internal/browse":         16,
	"internal/service":        16,
	"internal/frontend/nbd":   17,
	"internal/frontend/redis": 17,
	"internal/frontend/mimei": 17,
	"internal/frontend/files": 17,
	"internal/frontend/curve": 17,
	"internal/frontend/s3":    17,

	"internal/server": 18,

	"internal/csi/node": 18,

	"e2e/rig": 18, // for tests and benchmarks

	"bench":        19,
	"bench/files":  19,
	"internal/cli": 19,

	"internal/csi/driver": 9,
	"internal/csi":        20,

	"internal/demo":      20,
	"internal/cli/rbd":   20,
	"internal/cli/curve": 20,

	"cmd/atoll": 21,

	"internal/sim/cluster": 22,

	"e2e":          22, // tests only
	"e2e/chaos":    22,
	"e2e/curve":    22,
	"e2e/dist":     22,
	"e2e/gateways": 22,
	"e2e/guest":    22,
	"e2e/manual":   22,
	"e2e/rbd":      22,

	"internal/csi/credential": 8,

	"e2e/kubernetes": 22,
}

// foreign says which package may import a large dependency: each foreign thing
// has one owner.
var foreign = map[string][]string{
	"go.etcd.io/etcd":               {"internal/kv"},
	"github.com/cockroachdb/pebble": {"internal/medium/pebblefs", "internal/medium/fs", "internal/medium/db"},
	"github.com/hanwen/go-fuse":     {"internal/gateway/blockdev", "internal/gateway/fuse", "bench/files", "e2e/rig"},
	"golang.org/x/net/webdav":       {"internal/gateway/http"},
	"github.com/lima-vm":            {"internal/diskimage"},
	"github.com/minio":              {"internal/remote/objstore", "bench", "e2e/chaos"},
	"filippo.io/age":                {"internal/remote"},
	"github.com/spf13/cobra":        {"internal/cli", "internal/cli/client", "internal/cli/rbd", "internal/cli/curve", "cmd/atoll"},
}

type goPackage struct {
	ImportPath string
	Imports    []string
	Doc        string
	Dir        string
	GoFiles    []string
}

const module = "github.com/atollstore/atoll/"

// packages lists the packages of this module.
func packages(t *testing.T) []goPackage {
	t.Helper()
	out, err := exec.Command("go", "list", "-json=ImportPath,Imports,Doc,Dir,GoFiles", "./...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []goPackage
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p goPackage
		if err := dec.Decode(&p); err == io.EOF {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}

func TestImportsPointDown(t *testing.T) {
	for _, p := range packages(t) {
		name := inModule(p.ImportPath)
		if strings.HasSuffix(name, "test") {
			continue // for tests of its parent
		}
		level, ok := layers[name]
		if !ok {
			t.Errorf("%s has no level in layers", name)
			continue
		}
		if p.Doc == "" && !strings.Contains(name, "atollv1") {
			t.Errorf("%s has no package comment", name)
		}
		for _, imp := range p.Imports {
			below := inModule(imp)
			ours := below != imp
			if ours && strings.HasSuffix(below, "test") {
				t.Errorf("%s imports %s, which is for tests", name, below)
			}
			if ours && layers[below] >= level && !strings.HasPrefix(below, name+"/") {
				t.Errorf("%s (level %d) imports %s (level %d)", name, level, below, layers[below])
			}
			if name == "internal/mediaset" && strings.HasPrefix(below, "internal/gateway/") {
				t.Errorf("%s imports the gateway %s", name, below)
			}
			for dep, owners := range foreign {
				if strings.HasPrefix(imp, dep) && !contains(owners, name) {
					t.Errorf("%s imports %s, which belongs to %v", name, imp, owners)
				}
			}
		}
	}
}

// internal/server only configures, starts and stops its parts. Their levels keep them from
// importing it; this keeps their work out of it.
func TestServerStaysSmall(t *testing.T) {
	const most = 3000
	lines := 0
	for _, p := range packages(t) {
		if inModule(p.ImportPath) != "internal/server" {
			continue
		}
		for _, name := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			lines += strings.Count(string(text), "\n")
		}
	}
	if lines == 0 || lines > most {
		t.Errorf("internal/server has %d lines outside its tests, want 1 to %d", lines, most)
	}
}

// inModule returns the path of a package within this module, "." for its root.
func inModule(path string) string {
	if path+"/" == module {
		return "."
	}
	return strings.TrimPrefix(path, module)
}

func contains(list []string, s string) bool {
	for _, e := range list {
		if e == s {
			return true
		}
	}
	return false
}
