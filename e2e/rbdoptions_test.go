package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Options mean what they mean to Ceph's rbd, whose answers are in options.out.
func TestRBDOptions(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	need(t, "bash", "diff")
	s := startServer(t)
	s.rbd(nil) // This links the program as rbd.
	data, err := filepath.Abs("rbd/testdata")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"options.sh", "options.out"} { // This makes go test notice a change to the files.
		if _, err := os.Stat(filepath.Join(data, name)); err != nil {
			t.Fatal(err)
		}
	}
	env := environ(s.dir, "PATH="+s.dir+":"+os.Getenv("PATH"), "ATOLL_SERVER="+s.socket())
	if r := command(t, env, "", "bash", "-c", `cd && bash "$0/options.sh" | diff -u "$0/options.out" -`, data); r.code != 0 {
		t.Errorf("Ceph's answers (-) and ours (+):\n%s%s", r.out, r.err)
	}

	// The rest covers what Ceph lacks or does differently.
	conf := filepath.Join(s.dir, "other.conf")
	if err := os.WriteFile(conf, []byte("[global]\natoll server = unix:"+s.dir+"/none ; a comment\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.rbd([]rbdStep{
		{"--dest-pool p --namespace n import --no-progress DIR/small f", 0, "", ""},
		{"ls p/n -c DIR/missing.conf", 0, "a\ne\nf\n", ""},
		{"ls p/n -c DIR/other.conf --server " + s.socket(), 0, "a\ne\nf\n", ""},
		{"create kept -s 1", 0, "", ""},
		{"rm kept --no-progress --rbd_move_to_trash_on_remove_expire_seconds 4000000000", 0, "", ""},
	})
	if out := s.atoll("rbd", "trash", "ls", "-l"); !regexp.MustCompile(`kept .* protected until .* 2[12]\d\d`).MatchString(out) {
		t.Errorf("the image does not expire in the next century:\n%s", out)
	}
	if r := command(t, env, "", atollPath, "rbd", "ls", "--conf", conf); r.code != 113 {
		t.Errorf("with the configuration of a server that is not there: status %d\n%s%s", r.code, r.out, r.err)
	}
}

// Scripts take the device from what "rbd map" prints.
func TestRBDMapPrintsDevice(t *testing.T) {
	t.Parallel()
	needRoot(t)
	s := startServer(t)
	name := fmt.Sprintf("e2e-map-%x", rand.Uint64()) // Attachments are known to the whole machine.
	s.create(name, "8M")
	t.Cleanup(func() { s.try("rbd", "unmap", name) })
	device := strings.TrimSpace(s.atoll("rbd", "map", name, "-o", "noudev,ro"))
	if flag, err := os.ReadFile("/sys/block/" + strings.TrimPrefix(device, "/dev/") + "/ro"); string(flag) != "1\n" {
		t.Fatalf("rbd map -o ro printed %q, whose read-only flag is %q, %v", device, flag, err)
	}
	s.atoll("rbd", "unmap", device)
}
