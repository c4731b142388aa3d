package diskimage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/flate"

	"github.com/atollstore/atoll/internal/base/atoll"
)

var rewrite = flag.Bool("rewrite", false, "write the golden file again")

func TestDamagedQCOW2(t *testing.T) {
	be := binary.BigEndian
	image := sample("plain.qcow2")
	l1 := be.Uint64(image[40:])
	l2 := be.Uint64(image[l1:]) & offsetMask
	for _, c := range []struct {
		at    uint64
		value any
		want  string
	}{
		{4, uint32(4), "unknown version 4"},
		{20, uint32(40), "clusters of 2^40"},
		{24, uint64(0), "empty"},
		{24, uint64(1 << 63), "at most 64 TiB"},
		{24, uint64(1 << 30), "an L1 table of 2 entries"},
		{36, uint32(1<<32 - 1), "an L1 table of 4294967295 entries"},
		{36, uint32(1 << 20), "too few for the L1 table"},
		{40, uint64(0), "within the header"},
		{40, uint64(1 << 63), "too few for the L1 table"},
		{40, l1 + 8, "where no cluster starts"},
		{72, uint64(featureBroken), "marked the image as corrupt"},
		{72, uint64(featureZstd), "contradicts itself"},
		{72, uint64(featureExtL2), "clusters of 2^9"},
		{72, uint64(1 << 40), "a feature that Atoll does not know"},
		{100, uint32(8), "a header of 8 bytes"},
		{l1, l2 | 2, "L1 entry 0"},
		{l1, uint64(1 << 40), "too few for an L2 table"},
		{l1 + 8, l2, "L1 entry 1"},
		{l2, uint64(1 << 40), "too few for a cluster"},
		{l2, l2 | 1<<57, "the L2 entry for offset 0"},
		{l2, uint64(flagCompress | 1<<40), "too few for a compressed cluster"},
		{l2, be.Uint64(image[l2:]) | flagCompress, "at offset 0 of the disk"},
	} {
		file := slices.Clone(image)
		must(binary.Encode(file[c.at:], be, c.value))
		if _, _, err := readDisk(t.Context(), file, false, Format{}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%#x at %d: %v, want %q", c.value, c.at, err, c.want)
		}
	}
	// What the disk does not depend on is not read.
	file := slices.Clone(image)
	be.PutUint32(file[60:], 1<<32-1) // This field is the number of snapshots.
	be.PutUint64(file[72:], featureDirty)
	if got, _, err := readDisk(t.Context(), file, false, Format{}); err != nil || !bytes.Equal(got, sampleDisk(t)) {
		t.Errorf("a dirty image with damaged snapshots: %v", err)
	}
}

func TestCompressedClusterOfWrongLength(t *testing.T) {
	for _, n := range []int{511, 512, 513} {
		file := bytes.NewBuffer(sample("plain.qcow2"))
		l2 := binary.BigEndian.Uint64(file.Bytes()[binary.BigEndian.Uint64(file.Bytes()[40:]):]) & offsetMask
		binary.BigEndian.PutUint64(file.Bytes()[l2:], flagCompress|uint64(file.Len()))
		w := must(flate.NewWriter(file, 1))
		must(w.Write(make([]byte, n)))
		must(0, w.Close())
		if _, _, err := readDisk(t.Context(), file.Bytes(), false, Format{}); (err == nil) != (n == 512) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
}

// A file that is replaced after its check neither gets a backing file opened nor reads as zeros.
func TestFileChangesAfterTheCheck(t *testing.T) {
	dir := t.TempDir()
	path, image := filepath.Join(dir, "image"), sample("plain.qcow2")
	must(0, os.WriteFile(path, image, 0o600))
	f := must(os.OpenFile(path, os.O_RDWR, 0))
	defer f.Close()
	in := must(Open(f, int64(len(image)), Format{}))
	backing := filepath.Join(dir, "absent")
	must(f.WriteAt(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, uint64(len(image))), uint32(len(backing))), 8))
	must(f.WriteAt([]byte(backing), int64(len(image))))
	d, err := in.OpenQCOW2(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	must(0, f.Truncate(int64(len(image))-1))
	if err := d.ReadAt(t.Context(), make([]byte, d.Size()), 0); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("after the file was cut: %v", err)
	}
}

func TestTemporaryCopy(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	image := sample("plain.qcow2")
	for _, file := range [][]byte{image, image[:2000]} {
		_, _, err := readDisk(t.Context(), file, true, Format{})
		if left := must(os.ReadDir(dir)); len(left) > 0 {
			t.Errorf("after %v, %s is left", err, left[0].Name())
		}
	}
	t.Setenv("TMPDIR", filepath.Join(dir, "absent"))
	if _, _, err := readDisk(t.Context(), image, true, Format{}); err == nil || !strings.Contains(err.Error(), "set TMPDIR") {
		t.Errorf("without a directory: %v", err)
	}
	if _, _, err := readDisk(t.Context(), image, false, Format{}); err != nil {
		t.Errorf("a file needs no copy: %v", err)
	}
}

// patternDisk holds the byte 0xa5 in some ranges, and zeros elsewhere.
type patternDisk struct {
	size   int64
	ranges [][2]int64 // Each range is an offset and a length.
}

func (d patternDisk) Size() int64 { return d.size }

func (d patternDisk) ID() string { return "pattern" }

func (d patternDisk) ReadAt(_ context.Context, p []byte, off int64) error {
	if off+int64(len(p)) > d.size {
		return fmt.Errorf("read %d bytes at %d of %d", len(p), off, d.size)
	}
	clear(p)
	for _, r := range d.ranges {
		for i := max(r[0], off); i < min(r[0]+r[1], off+int64(len(p))); i++ {
			p[i-off] = 0xa5
		}
	}
	return nil
}

func (d patternDisk) image() *QCOW2File {
	return must(NewQCOW2File(d, func(add func(off, n int64) error) error {
		for _, r := range d.ranges {
			must(0, add(r[0], r[1]))
		}
		return nil
	}))
}

// start returns the first n bytes of an image, read in pieces that fit no cluster.
func start(t *testing.T, f *QCOW2File, n int64) []byte {
	t.Helper()
	b := bytes.Repeat([]byte{0xff}, int(n))
	for off := int64(0); off < n; off += 100_000 {
		if err := f.ReadAt(t.Context(), b[off:min(off+100_000, n)], off); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

func TestQEMUReadsWhatIsWritten(t *testing.T) {
	const l2Covers = tableEntries * clusterSize
	for name, d := range map[string]patternDisk{
		"empty":          {4096, nil},
		"partial sector": {200_001, [][2]int64{{0, 10}, {4096, 4096}, {199_000, 1001}}},
		"largest":        {atoll.MaxVolumeSize, [][2]int64{{l2Covers - 4096, 8192}, {5 * l2Covers, 1}, {tableEntries * l2Covers, 70_000}, {atoll.MaxVolumeSize - 512, 512}}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, f := t.TempDir(), d.image()
			must(0, os.WriteFile(filepath.Join(dir, "out"), start(t, f, f.Size()), 0o600))
			script := "qemu-img check -f qcow2 out; qemu-img info out; qemu-io -r -f qcow2 out -c length"
			for _, r := range d.ranges {
				script += fmt.Sprintf(" -c 'read -P 0xa5 %d %d'", r[0], r[1])
				if end := r[0] + r[1]; end < atoll.MaxVolumeSize {
					script += fmt.Sprintf(" -c 'read -P 0 %d 1'", end)
				}
			}
			out := shell(t, dir, script, "qemu-img", "qemu-io")
			if size := fmt.Sprintf("(%d bytes)", (d.size+511)/512*512); !strings.Contains(out, "No errors") || !strings.Contains(out, size) || strings.Contains(out, "failed") {
				t.Errorf("want %s:\n%s", size, out)
			}
		})
	}
}

// The data fill the first refcount block exactly, then need a second. qemu-img check reads no data,
// so the file holds only the tables.
func TestRefcountBlocks(t *testing.T) {
	for extra := range int64(2) {
		dir, f := t.TempDir(), patternDisk{4 << 30, [][2]int64{{0, (blockCounts - 8 + extra) * clusterSize}}}.image()
		if blocks := f.l2Tables - f.refcountBlocks; blocks != 1+extra {
			t.Fatalf("%d refcount blocks for %d clusters", blocks, f.end)
		}
		path := filepath.Join(dir, "out")
		must(0, os.WriteFile(path, start(t, f, f.dataClusters*clusterSize), 0o600))
		must(0, os.Truncate(path, f.Size()))
		shell(t, dir, "qemu-img check -f qcow2 out", "qemu-img")
	}
}

// An interrupted export is resumed if its ID is the same, so the same ID must give the same bytes.
func TestGoldenQCOW2(t *testing.T) {
	d := patternDisk{1 << 20, [][2]int64{{0, 10}, {300_000, 70_000}}}
	f, path := d.image(), filepath.Join("testdata", "export.qcow2.gz")
	image := start(t, f, f.Size())
	if *rewrite {
		must(0, os.WriteFile(path, compressed(Gzip, image), 0o644))
	}
	if golden, _, err := readDisk(t.Context(), sample("export.qcow2.gz"), false, Format{Raw, Gzip}); err != nil || !bytes.Equal(image, golden) {
		t.Errorf("the image differs from %s: %v", path, err)
	}
	want := make([]byte, d.size)
	must(0, d.ReadAt(t.Context(), want, 0))
	if got, _, err := readDisk(t.Context(), image, false, Format{}); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the image holds another disk: %v", err)
	}
	if d.ranges = d.ranges[:1]; d.image().ID() == f.ID() {
		t.Error("another allocation has the same ID")
	}
}
