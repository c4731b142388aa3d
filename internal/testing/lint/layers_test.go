package lint

import (
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// folders are those of internal/, from the top down. A package imports none of a higher folder.
var folders = []string{
	"testing", "client", "server", "backup", "primary", "gateway", "cluster", "api", "medium", "storage", "catalog", "formats", "base",
}

// folderRank returns the place of a package's folder in folders, or -1.
func folderRank(name string) int {
	return slices.IndexFunc(folders, func(folder string) bool { return strings.HasPrefix(name+"/", "internal/"+folder+"/") })
}

// layers gives every package its level; a package imports only lower ones. A
// new package does not pass until it has a line here.
var layers = map[string]int{
	// These hold only the doc.go of their folder.
	"internal/backup":  0,
	"internal/base":    0,
	"internal/client":  0,
	"internal/cluster": 0,
	"internal/formats": 0,
	"internal/gateway": 0,
	"internal/primary": 0,
	"internal/storage": 0,
	"internal/testing": 0,

	"scripts/portable":      0, // a check of make lint
	"scripts/runtests":      1,
	"internal/testing/lint": 0,

	"internal/testing/testplan": 0,
	"internal/base/retry":       0,
	"internal/base/clock":       0,

	"internal/testing/sim/overlay": 0,

	"internal/base/atoll": 0,
	"internal/base/host":  1,
	"python":              1, // the embedded module
	"web":                 1, // the console

	"internal/base/textfile": 1,
	"internal/base/periodic": 1,
	"internal/base/cgroup":   1,
	"internal/base/holes":    1,
	"internal/base/await":    1,
	"internal/base/progress": 1,

	"internal/base/budget":   2,
	"internal/base/crypt":    2,
	"internal/catalog/kv":    2,
	"internal/formats/lua":   2,
	"internal/base/pki":      2,
	"internal/base/lend":     2,
	"internal/base/mux":      2,
	"internal/base/qos":      2,
	"internal/formats/value": 2,

	"internal/cluster/discovery": 2,
	"internal/formats/diskimage": 2,
	"internal/api/failover":      2,
	"internal/formats/rbdstream": 2,
	"internal/formats/rdb":       2,
	"internal/api/replay":        2,

	"internal/storage/segment": 3,
	"internal/storage/wire":    3,
	"internal/catalog":         3,

	"internal/storage/node":   4,
	"internal/storage/stream": 4,

	"internal/cluster/history": 4,

	"internal/backup/remote/objstore": 3,
	"internal/backup/remote":          4,

	"internal/medium":             5,
	"internal/storage/controller": 5,
	"internal/storage/heal":       5,

	"internal/medium/locate":   7,
	"internal/medium/pebblefs": 7,
	"internal/medium/volume":   6,

	"internal/medium/fs": 8,
	"internal/medium/db": 8,

	"internal/gateway/nbd":                7,
	"internal/gateway/blockdev":           7,
	"internal/api":                        7,
	"internal/api/files":                  2,
	"internal/api/atollv1":                1, // generated
	"internal/api/atollv1/atollv1connect": 2,

	"internal/gateway/curve": 9,

	"internal/gateway/fuse/standby": 0,

	"internal/gateway/fuse":  9,
	"internal/gateway/resp":  9,
	"internal/gateway/http":  9,
	"internal/gateway/s3":    9,
	"internal/gateway/mimei": 14,
	"mimei":                  9, // its client for Go

	"internal/client/cli/client": 8,
	"internal/client/transfer":   8,
	"internal/api/dbtransfer":    8,
	"internal/client/attach":     8,
	".":                          8, // the client for Go
	"cbd":                        8,

	// The parts of a server.
	"internal/cluster/listen":        8,
	"internal/cluster/auth":          8,
	"internal/cluster/settings":      8,
	"internal/cluster/signon":        8,
	"internal/cluster/migrate":       8,
	"internal/cluster/member":        9,
	"internal/primary/mediaset":      9,
	"internal/primary/naming":        8,
	"internal/primary/quota":         10,
	"internal/primary/mediastats":    11,
	"internal/primary/export":        12,
	"internal/primary/ingest":        13,
	"internal/cluster/disks":         14,
	"internal/primary/route":         14,
	"internal/primary/manage":        15,
	"internal/server/health":         16,
	"internal/server/maintenance":    16,
	"internal/backup/offsite":        16,
	"internal/server/frontend":       16,
	"internal/backup/mirror":         16,
	"internal/backup/browse":         17,
	"internal/server/service":        17,
	"internal/server/frontend/nbd":   18,
	"internal/server/frontend/redis": 18,
	"internal/server/frontend/mimei": 18,
	"internal/server/frontend/files": 18,
	"internal/server/frontend/curve": 18,
	"internal/server/frontend/s3":    18,

	"internal/server": 19,

	"internal/client/csi/node": 19,

	"e2e/rig": 19, // for tests and benchmarks

	"bench":               20,
	"bench/files":         20,
	"internal/client/cli": 20,

	"internal/client/csi/driver": 9,
	"internal/client/csi":        21,

	"internal/client/demo":      21,
	"internal/client/cli/rbd":   21,
	"internal/client/cli/curve": 21,

	"cmd/atoll": 22,

	"internal/testing/sim/cluster": 23,

	"e2e":          23, // tests only
	"e2e/chaos":    23,
	"e2e/curve":    23,
	"e2e/dist":     23,
	"e2e/gateways": 23,
	"e2e/guest":    23,
	"e2e/manual":   23,
	"e2e/proxmox":  23,
	"e2e/rbd":      23,
	"e2e/shares":   23,

	"internal/client/csi/credential": 8,

	"e2e/kubernetes": 23,
}

// foreign says which package may import a large dependency: each foreign thing
// has one owner.
var foreign = map[string][]string{
	"go.etcd.io/etcd":               {"internal/catalog/kv"},
	"github.com/cockroachdb/pebble": {"internal/medium/pebblefs", "internal/medium/fs", "internal/medium/db"},
	"github.com/hanwen/go-fuse":     {"internal/gateway/blockdev", "internal/gateway/fuse", "bench/files", "e2e/rig"},
	"golang.org/x/net/webdav":       {"internal/gateway/http"},
	"github.com/lima-vm":            {"internal/formats/diskimage"},
	"github.com/minio":              {"internal/backup/remote/objstore", "bench", "e2e/chaos"},
	"github.com/godbus":             {"internal/client/attach"},
	"github.com/coreos/go-oidc":     {"internal/cluster/signon"},
	"golang.org/x/oauth2":           {"internal/cluster/signon"},
	"filippo.io/age":                {"internal/backup/remote"},
	"github.com/spf13/cobra":        {"internal/client/cli", "internal/client/cli/client", "internal/client/cli/rbd", "internal/client/cli/curve", "cmd/atoll"},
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
		if strings.HasPrefix(name, "internal/") && folderRank(name) < 0 {
			t.Errorf("%s is in none of the folders %v", name, folders)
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
			if rank := folderRank(below); rank >= 0 && rank < folderRank(name) {
				t.Errorf("%s imports %s, whose folder is higher", name, below)
			}
			if name == "internal/primary/mediaset" && strings.HasPrefix(below, "internal/gateway/") {
				t.Errorf("%s imports the gateway %s", name, below)
			}
			for dep, owners := range foreign {
				if strings.HasPrefix(imp, dep) && !slices.Contains(owners, name) {
					t.Errorf("%s imports %s, which belongs to %v", name, imp, owners)
				}
			}
		}
	}
}

// Every folder has a doc.go that says what belongs there.
func TestFoldersAreDescribed(t *testing.T) {
	for _, folder := range folders {
		if _, err := os.Stat(filepath.Join("internal", folder, "doc.go")); err != nil {
			t.Error(err)
		}
	}
}

// internal/server only configures, starts and stops its parts. Their levels keep them from
// importing it; this keeps their work out of it.
func TestServerStaysSmall(t *testing.T) {
	const limit = 3000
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
	if lines == 0 || lines > limit {
		t.Errorf("internal/server has %d lines outside its tests, want 1 to %d", lines, limit)
	}
}

// inModule returns the path of a package within this module, "." for its root.
func inModule(path string) string {
	if path+"/" == module {
		return "."
	}
	return strings.TrimPrefix(path, module)
}
