package e2e_test

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// imageShell runs scripts beside a server, with atoll in the PATH and two disks in the directory.
type imageShell struct {
	*server
	work string
}

func (s imageShell) run(t *testing.T, script string) result {
	t.Helper()
	env := append([]string{"ATOLL_SERVER=" + s.socket(), "ATOLL=" + atollPath, "WORK=" + s.work}, s.env...)
	return command(t, env, "", "bash", "-eo", "pipefail", "-c", `cd "$WORK"; atoll() { "$ATOLL" "$@"; }; `+script)
}

func (s imageShell) succeeds(t *testing.T, script, want string) {
	t.Helper()
	if r := s.run(t, script); r.code != 0 || !strings.Contains(r.out+r.err, want) {
		t.Errorf("%s: want %q, got %+v", script, want, r)
	}
}

// fails returns the command that the error's hint ends with.
func (s imageShell) fails(t *testing.T, script, want string) string {
	t.Helper()
	r := s.run(t, script)
	if r.code == 0 || !strings.Contains(r.err, want) {
		t.Errorf("%s: want an error with %q, got %+v", script, want, r)
	}
	return r.err[strings.LastIndex(r.err, ": ")+1:]
}

// startImageShell also imports d.img, by way of qcow2, as the volume "disk".
func startImageShell(t *testing.T) imageShell {
	t.Helper()
	need(t, "qemu-img", "gzip", "xz", "zstd")
	s := imageShell{startServer(t), t.TempDir()}
	disk := make([]byte, 3<<20+512)
	copy(disk, strings.Repeat("text that compresses\n", 4000))
	_, _ = rand.NewChaCha8([32]byte{}).Read(disk[len(disk)-100_000:])
	for name, content := range map[string][]byte{"d.img": disk, "old.img": bytes.Repeat([]byte("old."), len(disk)/4)} {
		if err := os.WriteFile(filepath.Join(s.work, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s.succeeds(t, "qemu-img convert -c -O qcow2 d.img d.qcow2; gzip -1k d.img; atoll volume import d.qcow2 disk; atoll volume export disk - | cmp - d.img",
		"3 MiB imported from qcow2, 256 KiB of data")
	return s
}

func TestImageFormats(t *testing.T) {
	t.Parallel()
	s := startImageShell(t)
	t.Run("import", s.testImport)
	t.Run("export", s.testExport)
	t.Run("history", s.testHistory)
}

func (s imageShell) testImport(t *testing.T) {
	s.succeeds(t, "xz -0 < d.qcow2 | atoll volume import - piped; atoll volume export piped - | cmp - d.img", "from qcow2.xz")
	s.succeeds(t, "atoll volume import d.img.gz unzipped --format json; atoll volume export unzipped - | cmp - d.img", `"sizeBytes"`)
	s.fails(t, "atoll volume import - piped < d.qcow2", "--overwrite")
	s.succeeds(t, "qemu-img create -f qcow2 huge.qcow2 60T; atoll volume import huge.qcow2 huge", "60 TiB imported from qcow2, 0 B of data")
	for name, literal := range map[string]string{"a": "volume import --format raw", "b": "volume import --export-format 1", "c": "rbd import"} {
		s.succeeds(t, "atoll "+literal+" d.qcow2 "+name+"; atoll volume export "+name+" - --format raw | cmp - d.qcow2", "import this export with --format raw")
	}
	// A disk that starts like an image comes back as it was, or is not exported.
	for name, file := range map[string]string{"plain": "a.raw", "zipped": "a.raw.gz"} {
		s.succeeds(t, "atoll volume export a "+file+"; atoll volume import "+file+" "+name+"; atoll rbd export "+name+" - | cmp - d.qcow2; stat -c mode=%a "+file+"; rm "+file, "mode=600")
	}
	for _, file := range []string{"a.img", "a.img.gz", "-"} {
		s.fails(t, "atoll volume export a "+file, "an import would misread it")
	}
	s.fails(t, "atoll volume export disk b.raw --format qcow2", "would read that name as raw")
	s.fails(t, "head -c 5000 d.qcow2 | atoll volume import - a --overwrite", "too large")
	// The suggested command takes an awkward name, and overwrites nothing.
	s.succeeds(t, `qemu-img convert -O vmdk d.img "./it's: a.vmdk"; gzip -k ./*.vmdk; echo keep > "it's: a.vmdk"`, "")
	convert := s.run(t, `atoll volume import "it's: a.vmdk.gz" vm`).err
	_, convert, _ = strings.Cut(convert, "import the result: ")
	convert, insist, _ := strings.Cut(convert, "\n")
	if convert += "\n"; !strings.Contains(insist, "--format raw.gz\n") {
		t.Errorf("the hint would import compressed bytes: %s", insist)
	}
	s.succeeds(t, convert+`cmp ./*.raw d.img; cat "it's: a.vmdk"`, "keep")
	s.fails(t, "qemu-img convert -O vpc -o subformat=fixed d.img d.vhd; atoll volume import - vm < d.vhd", "save it as FILE")
	s.fails(t, "head -c -1 d.img.gz | atoll volume import - vm", "truncated gzip")
	s.fails(t, "atoll volume info vm", "does not exist")
}

func TestBadImageOverwritesNothing(t *testing.T) {
	t.Parallel()
	s := startImageShell(t)
	s.succeeds(t, "atoll volume import old.img good; atoll volume export disk disk.rbd --format rbd; atoll volume export-diff disk disk.diff", "")
	for input, want := range map[string]string{
		"head -c -1 d.img.gz":                    "truncated gzip",
		"head -c -40000 d.qcow2":                 "truncated qcow2",
		"cat d.img d.img":                        "the volume is not larger",
		"cat disk.rbd":                           "omit --overwrite",
		"cat disk.diff":                          "atoll volume import-diff - good",
		`printf 'REDIS0011\377\0\0\0\0\0\0\0\0'`: "atoll db import - good",
	} {
		s.fails(t, input+" | atoll volume import - good --overwrite", want)
	}
	// The image's tables are valid, so the damage shows only after other clusters are written.
	s.fails(t, `cp d.qcow2 bad; printf '\377\377' | dd of=bad bs=64k seek=5 conv=notrunc; atoll volume import bad good --overwrite`, "truncated qcow2")
	s.fails(t, "tail -c +2 d.qcow2 > bad.qcow2; atoll volume import bad.qcow2 good --overwrite", "damaged or misnamed")
	s.succeeds(t, "atoll volume export good - | cmp - old.img", "")
	s.succeeds(t, "atoll volume import d.qcow2 good --overwrite; atoll volume export good - | cmp - d.img", "")
	s.succeeds(t, "atoll volume import old.img good --overwrite; head -c 1000 d.img | tee short | atoll volume import - good --overwrite --format raw; "+
		"truncate -r old.img short; atoll volume export good - | cmp - short", "")
}

func (s imageShell) testExport(t *testing.T) {
	s.succeeds(t, "atoll volume export disk s.qcow2 --checksum; atoll volume verify s.qcow2; qemu-img check s.qcow2; qemu-img compare -F qcow2 d.img s.qcow2", "as qcow2")
	s.succeeds(t, "stat -c %s s.qcow2", "655360") // The file has five clusters of tables and five of data, and none for holes.
	s.succeeds(t, "atoll volume export disk s.qcow2.zst -o json; zstd -dc s.qcow2.zst | cmp - s.qcow2", `"qcow2.zst"`)
	s.succeeds(t, "atoll volume export disk s.img.gz; gzip -dc s.img.gz | cmp - d.img", "")
	s.succeeds(t, "atoll volume export disk 1.qcow2 --export-format 1; cmp 1.qcow2 d.img; atoll rbd export disk 2.img.gz; cmp 2.img.gz d.img", "")
	s.succeeds(t, s.fails(t, "atoll volume export disk s.vhd", "does not write .vhd")+"qemu-img compare -F vpc d.img s.vhd", "")
	s.succeeds(t, s.fails(t, "atoll volume export disk s.qcow2.xz", "not with xz")+"xz -dc s.qcow2.xz | cmp - s.qcow2", "")
	s.fails(t, "atoll volume export disk@last r.img.gz --resume", "cannot be resumed")
	s.succeeds(t, "atoll volume export disk s.rbd; cmp s.rbd d.img", "without versions")
	s.fails(t, "atoll volume export disk s.tar.gz", "does not write .tar")
	s.succeeds(t, "test ! -e r.img.gz -a ! -e s.tar.gz", "")
}

func (s imageShell) testHistory(t *testing.T) {
	s.succeeds(t, "atoll snapshot disk@mon; atoll volume export disk h.rbd.gz --export-format 2; atoll volume export-diff disk@mon h.diff.gz; gzip -t h.*.gz", "")
	// Only the last byte of the compressor's trailer is missing: the stream in it is whole.
	s.fails(t, "head -c -1 h.rbd.gz | atoll volume import - copy", "truncated gzip")
	s.succeeds(t, "atoll volume import h.rbd.gz copy; atoll volume export copy@mon - | cmp - d.img", "1 version")
	s.fails(t, "atoll volume create target 1M; head -c -1 h.diff.gz | atoll volume import-diff - target", "truncated gzip")
	s.succeeds(t, "atoll volume import-diff h.diff.gz target; atoll volume export target@mon - | cmp - d.img", "")
	s.succeeds(t, "atoll db create todo; atoll db export todo t.rdb.zst; zstd -t t.rdb.zst; atoll db import t.rdb.zst done", "0 keys imported")
}
