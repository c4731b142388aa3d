package attach

import (
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestMkfsArgsFitTheProgram(t *testing.T) {
	const inode = "[-i perblock=n|size=num,maxpct=n,\n\tprojid32bit=0|1,sparse=0|1"
	for _, c := range []struct{ kind, says, want string }{
		{"ext4", "mke2fs 1.46.5 (30-Dec-2021)", "-b 4096"},
		{"ext4", "mke2fs 1.47.2 (1-Jan-2025)", "-b 4096 -O ^orphan_file"},
		{"ext4", "", "-b 4096"},
		{"xfs", inode + "]", "-s size=4096"},
		{"xfs", inode + ",nrext64=0|1]", "-s size=4096 -i nrext64=0"},
		{"xfs", "[-m crc=0|1,metadir=0|1]" + inode + ",nrext64=0|1,\n\texchange=0|1] [-n ftype=0|1,parent=0|1]",
			"-s size=4096 -i nrext64=0 -i exchange=0 -n parent=0 -m metadir=0"},
		{"btrfs", "no-holes - no explicit hole extents", ""},
		{"btrfs", "block-group-tree - block group tree", "-O ^block-group-tree"},
		{"vfat", "", ""},
	} {
		if got := strings.Join(mkfsArgs(c.kind, func(string, ...string) string { return c.says }), " "); got != c.want {
			t.Errorf("%s that says %q: got %q, want %q", c.kind, c.says, got, c.want)
		}
	}
}

// The configuration turns on what newer distributions turn on.
func TestExt4HasNoOrphanFile(t *testing.T) {
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin")
	if _, err := exec.LookPath("mkfs.ext4"); err != nil {
		t.Skip(err)
	}
	conf, image := filepath.Join(t.TempDir(), "mke2fs.conf"), filepath.Join(t.TempDir(), "image")
	if err := os.WriteFile(conf, []byte("[fs_types]\next4 = {\nfeatures = has_journal,extent,orphan_file\n}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("MKE2FS_CONFIG", conf)
	if out, err := exec.Command("mkfs.ext4", append(MkfsArgs(t.Context(), "ext4"), "-q", image, "16M")...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	data, err := os.ReadFile(image)
	if err != nil {
		t.Fatal(err)
	}
	const featureCompat, hasJournal, orphanFile = 1024 + 0x5c, 0x4, 0x1000
	if got := binary.LittleEndian.Uint32(data[featureCompat:]); got&(hasJournal|orphanFile) != hasJournal {
		t.Errorf("compatible features are %#x", got)
	}
}
