package diskimage

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// testdata holds one disk of 40 KiB, as gzip, xz (in three blocks), zstd, bzip2 and qemu-img (with
// clusters of 512 bytes) wrote it.
var samples = []string{"disk.img.gz", "disk.img.xz", "disk.img.zst", "disk.img.bz2", "plain.qcow2", "deflate.qcow2", "zstd.qcow2"}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func sample(name string) []byte { return must(os.ReadFile(filepath.Join("testdata", name))) }

func sampleDisk(t testing.TB) []byte {
	t.Helper()
	disk, _, err := readDisk(t.Context(), sample("disk.img.gz"), false, Format{})
	if err != nil || len(disk) != 40<<10 || !bytes.HasSuffix(disk, []byte("the end of the disk\n")) {
		t.Fatalf("the sample has %d bytes: %v", len(disk), err)
	}
	return disk
}

// maxDisk is how much of a disk the tests read.
const maxDisk = 8 << 20

// readDisk returns the disk in a file, as an import would read it.
func readDisk(ctx context.Context, file []byte, piped bool, want Format) ([]byte, Format, error) {
	r, size := io.Reader(bytes.NewReader(file)), int64(len(file))
	if piped {
		r, size = iotest.HalfReader(r), -1
	}
	in, err := Open(r, size, want)
	if err != nil {
		return nil, Format{}, err
	}
	if in.Format.Container != QCOW2 {
		disk, err := io.ReadAll(io.LimitReader(in, maxDisk))
		return disk, in.Format, err
	}
	d, err := in.OpenQCOW2(ctx)
	if err != nil {
		return nil, in.Format, err
	}
	disk, off := make([]byte, min(d.Size(), maxDisk)), int64(0)
	listErr := d.Holes(ctx, 0, int64(len(disk)), func(n int64, hole bool) bool {
		if !hole { // The range is read in two parts, so that one starts within a cluster.
			err = errors.Join(d.ReadAt(ctx, disk[off:off+n/3], off), d.ReadAt(ctx, disk[off+n/3:off+n], off+n/3))
		}
		off += n
		return err == nil
	})
	return disk, in.Format, errors.Join(err, listErr, d.Close())
}

// shell runs a script in dir, and skips the test if one of the programs is missing.
func shell(t *testing.T, dir, script string, programs ...string) string {
	t.Helper()
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skipf("%s is not installed", p)
		}
	}
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// diskInDir writes d.img to a new directory: text, noise and holes, in a size that ends within a
// cluster.
func diskInDir(t *testing.T) (dir string, disk []byte) {
	t.Helper()
	dir, disk = t.TempDir(), make([]byte, 1<<20+1536)
	copy(disk, strings.Repeat("some text that compresses\n", 3000))
	_, _ = rand.NewChaCha8([32]byte{}).Read(disk[300_000:370_000])
	copy(disk[len(disk)-3:], "end")
	if err := os.WriteFile(filepath.Join(dir, "d.img"), disk, 0o600); err != nil {
		t.Fatal(err)
	}
	return dir, disk
}

func TestReadsWhatRealProgramsWrite(t *testing.T) {
	tiertest.Standard(t)
	const qcow2 = "qemu-img convert -f raw -O qcow2 d.img out "
	for _, c := range []struct{ script, format string }{
		{"cp d.img out", "raw"},
		{"gzip -c d.img > out", "raw.gz"},
		{"(head -c 1000 d.img | gzip; gzip < /dev/null; tail -c +1001 d.img | gzip; head -c 700 /dev/zero) > out", "raw.gz"},
		{"xz -0 -T2 --block-size=300k -c d.img > out", "raw.xz"},
		{"(head -c 1000 d.img | xz -0 -C sha256; tail -c +1001 d.img | xz --x86 --lzma2=preset=0) > out", "raw.xz"},
		{"zstd -q --long=24 < d.img > out", "raw.zst"},
		{"pzstd -q -p1 -c d.img > out", "raw.zst"},
		{"bzip2 -1c d.img > out", "raw.bz2"},
		{"gzip -c d.img | zstd -q > out", "raw.zst"},
		{qcow2, "qcow2"},
		{qcow2 + "-c", "qcow2"},
		{qcow2 + "-c -o compat=0.10,cluster_size=512", "qcow2"},
		{qcow2 + "-c -o cluster_size=2M", "qcow2"},
		{qcow2 + "-c -o compression_type=zstd", "qcow2"},
		{qcow2 + "-o extended_l2=on", "qcow2"},
		{qcow2 + "-c -o extended_l2=on,cluster_size=16k", "qcow2"},
		{qcow2 + "-o preallocation=metadata,lazy_refcounts=on", "qcow2"},
		{qcow2 + "; qemu-io -c 'write -P 7 512k 128k' out; qemu-img snapshot -c old out; qemu-io -c 'write -z 512k 128k' out", "qcow2"},
		{qcow2 + "; gzip -1 out; mv out.gz out", "qcow2.gz"},
		{qcow2 + "-c; xz -0 out; mv out.xz out", "qcow2.xz"},
	} {
		t.Run(c.script, func(t *testing.T) {
			dir, want := diskInDir(t)
			shell(t, dir, c.script, "qemu-img", "qemu-io", "gzip", "xz", "zstd", "pzstd", "bzip2")
			file := must(os.ReadFile(filepath.Join(dir, "out")))
			for _, piped := range []bool{false, true} {
				got, format, err := readDisk(t.Context(), file, piped, Format{})
				if err != nil || format.String() != c.format || !bytes.Equal(got, want) {
					t.Errorf("piped %v: read %d bytes of %s, equal %v: %v", piped, len(got), format, bytes.Equal(got, want), err)
				}
			}
		})
	}
}

// A truncated file is refused. A qcow2 file may lose its padding, and must then still give the whole disk.
func TestTruncation(t *testing.T) {
	want := sampleDisk(t)
	for _, name := range samples {
		file := sample(name)
		for n := 2; n < len(file); n++ {
			if n > 60 && n < len(file)-60 && n%37 != 0 && name != "disk.img.xz" {
				continue // Only xz is cut at every byte, because it has boundaries between blocks.
			}
			got, _, err := readDisk(t.Context(), file[:n], n%2 == 0, Format{})
			padding := err == nil && strings.HasSuffix(name, ".qcow2") && bytes.Equal(got, want)
			if !padding && (!errors.Is(err, atoll.ErrInvalid) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)) {
				t.Fatalf("%s cut to %d of %d bytes gives %d bytes: %v", name, n, len(file), len(got), err)
			}
		}
	}
}

func TestTruncationInALaterStream(t *testing.T) {
	for _, name := range samples[:4] {
		file := sample(name)
		for n := 1; n < 30; n++ {
			if _, _, err := readDisk(t.Context(), slices.Concat(file, file[:n]), true, Format{}); !errors.Is(err, atoll.ErrInvalid) {
				t.Errorf("%s and %d bytes of it again: %v", name, n, err)
			}
		}
	}
}

func TestDamagedCompression(t *testing.T) {
	want := sampleDisk(t)
	for _, name := range samples[:4] {
		for at := 10; at < len(sample(name)); at += 29 {
			file := sample(name)
			file[at] ^= 0x10
			if got, _, err := readDisk(t.Context(), file, false, Format{}); err == nil && !bytes.Equal(got, want) {
				t.Errorf("%s with a changed byte at %d gives another disk", name, at)
			}
		}
	}
}

// Finish finds the damage that a reader misses if it stops at its format's end mark.
func TestFinish(t *testing.T) {
	file := sample("disk.img.gz")
	for _, change := range []byte{0, 1} {
		file[len(file)-6] ^= change // This byte is in the checksum.
		in := must(Unpack(bytes.NewReader(file), int64(len(file))))
		must(io.ReadFull(in, make([]byte, 100)))
		if err := in.Finish(t.Context()); (err != nil) != (change != 0) || in.Consumed() != int64(len(file)) {
			t.Errorf("change %d: %v after %d of %d bytes", change, err, in.Consumed(), len(file))
		}
	}
}

func TestReadErrorIsNotDamage(t *testing.T) {
	for _, name := range samples {
		file := sample(name)
		in, err := Open(io.MultiReader(bytes.NewReader(file), iotest.ErrReader(context.Canceled)), -1, Format{})
		if err == nil && in.NeedsCopy() {
			_, err = in.OpenQCOW2(t.Context())
		} else if err == nil {
			_, err = io.ReadAll(in)
		}
		if !errors.Is(err, context.Canceled) || errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func compressed(c Compression, p []byte) []byte {
	var b bytes.Buffer
	must(0, Compress(&b, c, func(w io.Writer) error {
		_, err := w.Write(p)
		return err
	}))
	return b.Bytes()
}

func TestRequestedFormat(t *testing.T) {
	disk, image := sampleDisk(t), sample("plain.qcow2")
	packed := compressed(Gzip, image)
	for _, c := range []struct {
		format     string
		file, want []byte // want is nil for a refusal.
	}{
		{"raw", image, image},
		{"raw", packed, packed},
		{"raw.gz", packed, image},
		{"raw.zst", compressed(Zstd, packed), packed},
		{"gzip", packed, disk},
		{"QCOW2", packed, disk},
		{"qcow2", disk, nil},
		{"rbd", image, nil},
		{"raw.xz", packed, nil},
		{"raw.gz", disk, nil},
		{"auto", compressed(Gzip, compressed(Gzip, packed)), disk},
		{"auto", compressed(Gzip, compressed(Gzip, compressed(Gzip, packed))), nil},
	} {
		got, _, err := readDisk(t.Context(), c.file, false, must(ParseFormat(c.format)))
		if (err != nil) != (c.want == nil) || !bytes.Equal(got, c.want) {
			t.Errorf("%s of %.4q: %d bytes, want %d: %v", c.format, c.file, len(got), len(c.want), err)
		}
	}
	for _, bad := range []string{"vmdk", "raw.", "raw.lz4", "gz.raw", "raw.gz.gz"} {
		if _, err := ParseFormat(bad); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("ParseFormat(%q): %v", bad, err)
		}
	}
}

// Each container is refused, plain, piped and compressed, and the command in the refusal works.
func TestForeignImages(t *testing.T) {
	tiertest.Standard(t)
	const convert = "qemu-img convert -f raw d.img in -O "
	for _, c := range []struct{ script, what string }{
		{convert + "vmdk", "VMDK"},
		{convert + "vmdk -o subformat=streamOptimized", "VMDK"},
		{convert + "vmdk -o subformat=monolithicFlat", "VMDK"},
		{convert + "vhdx -o block_size=1M", "VHDX"},
		{convert + "vpc -o force_size=on", "VHD"},
		{convert + "vpc -o force_size=on,subformat=fixed", "VHD"},
		{convert + "vdi", "VDI"},
		{convert + "qed", "QED"},
		{convert + "qcow", "version 1"},
		{convert + "parallels", "Parallels"},
		{convert + "qcow2 -o data_file=data", "external data file"},
		{"qemu-img create -f qcow2 -F raw -b $PWD/d.img in", `d.img", and Atoll opens no file`},
		{"printf key > PASSPHRASE_FILE; " + convert + "qcow2 --object secret,id=k,data=key -o encrypt.format=aes,encrypt.key-secret=k", "encrypted"},
		{"xz -0c --format=lzma d.img > in", "lzma"},
		{"tar -cf in --transform s/d.img/out/ d.img", "tar"},
	} {
		t.Run(c.script, func(t *testing.T) {
			dir, want := diskInDir(t)
			shell(t, dir, c.script, "qemu-img", "xz", "tar")
			file := must(os.ReadFile(filepath.Join(dir, "in")))
			var foreign *ForeignError
			for i, input := range [][]byte{compressed(Zstd, file), file, file} {
				_, _, err := readDisk(t.Context(), input, i == 1, Format{})
				if !errors.As(err, &foreign) || !strings.Contains(foreign.What, c.what) || (i == 0) != slices.Equal(foreign.Layers, []Compression{Zstd}) {
					t.Fatalf("input %d: %v", i, err)
				}
			}
			shell(t, dir, strings.NewReplacer("{file}", "in", "{option}", "in", "{raw}", "out").Replace(foreign.Command))
			if !bytes.Equal(must(os.ReadFile(filepath.Join(dir, "out"))), want) {
				t.Errorf("%s gives another disk", foreign.Command)
			}
		})
	}
}

func TestForeignFiles(t *testing.T) {
	for file, want := range map[string]string{
		"rbd diff v1\ne":                           "import-diff",
		"REDIS0011\xff":                            "db import",
		"VALKEY080\xff":                            "db import",
		"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n":        "db import",
		"#TS:1700000000\r\n*2\r\n$6\r\nSELECT\r\n": "db import",
		"ATMB\x01\x00\x00\x00":                     "metadata",
		"PK\x03\x04":                               "unzip",
		"\x04\x22\x4d\x18":                         "lz4",
		"\n<!DOCTYPE html><title>404":              "download",
		"BZh9" + strings.Repeat("x", 600) + "koly\x00\x00\x00\x04\x00\x00\x02\x00" + strings.Repeat("\x00", 500): "-f dmg",
	} {
		var foreign *ForeignError
		if _, _, err := readDisk(t.Context(), []byte(file), false, Format{}); !errors.As(err, &foreign) || !strings.Contains(foreign.What+foreign.Command, want) {
			t.Errorf("%.20q: %v, want %q", file, err, want)
		}
	}
	for _, file := range []string{"", "x", "REDISTRIBUTE", "\x1f\x8b\x08\xff", "LUKS\xba\xbe", "hsqs", "XFSB", "BZhx"} {
		if got, _, err := readDisk(t.Context(), []byte(file), false, Format{}); err != nil || string(got) != file {
			t.Errorf("the raw disk %q: %v", file, err)
		}
	}
}

// The reader of a failed export must not see a whole stream.
func TestCompressLeavesFailureVisible(t *testing.T) {
	_, disk := diskInDir(t)
	for _, c := range []Compression{Gzip, Zstd} {
		var b bytes.Buffer
		err := Compress(&b, c, func(w io.Writer) error {
			must(w.Write(bytes.Repeat(disk[300_000:370_000], 8)))
			return atoll.ErrIO
		})
		if _, _, readErr := readDisk(t.Context(), b.Bytes(), true, Format{Raw, c}); err != atoll.ErrIO || readErr == nil {
			t.Errorf("%s: %v, and reading it: %v", c, err, readErr)
		}
	}
}

func TestParseName(t *testing.T) {
	for path, want := range map[string]Name{
		"-": {}, "disk": {}, "disk.img": {}, "disk.rbd": {}, "a.qcow2/disk": {}, "disk.qcow2.bak": {}, "gz": {},
		"S.QCOW2":      {Format: Format{Container: QCOW2}},
		"s.img.gz":     {Format: Format{Compression: Gzip}},
		"s.qcow2.zstd": {Format: Format{QCOW2, Zstd}},
		"s.qcow2.xz":   {Format: Format{QCOW2, XZ}, Filter: "xz -T0"},
		"s.raw":        {Format: Format{Container: Raw}},
		"s.lz4":        {Filter: "lz4"},
		"s.vmdk":       {Foreign: "vmdk", Driver: "vmdk"},
		"s.tar.gz":     {Format: Format{Compression: Gzip}, Foreign: "tar"},
		"s.xz.gz":      {Format: Format{Compression: Gzip}, Foreign: "xz"},
	} {
		if got := ParseName(path); got != want {
			t.Errorf("%s: %#v, want %#v", path, got, want)
		}
	}
}

// FuzzOpen reads any bytes as a file and as a pipe: no panic, only the documented errors, and the
// same disk both ways.
func FuzzOpen(f *testing.F) {
	for _, name := range samples {
		f.Add(sample(name))
	}
	f.Add(compressed(Gzip, sample("zstd.qcow2")))
	f.Fuzz(func(t *testing.T, file []byte) {
		var disks [][]byte
		for _, piped := range []bool{false, true} {
			disk, _, err := readDisk(t.Context(), file, piped, Format{})
			switch {
			case err == nil:
				disks = append(disks, disk)
			case !errors.Is(err, atoll.ErrInvalid) && !errors.Is(err, atoll.ErrUnsupported) && !errors.Is(err, atoll.ErrTooLarge):
				t.Fatalf("piped %v: %v", piped, err)
			}
		}
		if len(disks) == 2 && !bytes.Equal(disks[0], disks[1]) {
			t.Fatal("the file and the pipe give different disks")
		}
	})
}

func TestDataAfterGzip(t *testing.T) {
	block := func(text string) []byte {
		return append([]byte(text+"FWx0sum!\x01\x00\x00\x00\x00\x00\x00"), byte(len(text)+16))
	}
	info, signature := block("\x00\x00\x00\x00\x00\x00\x00\x00{}\n"), block("# fake certificate")
	file, want := sample("disk.img.gz"), sampleDisk(t)
	lostMember := slices.Concat([]byte{0x1e}, file[1:])
	for name, c := range map[string]struct {
		after []byte
		taken bool
	}{
		"zeros":                 {make([]byte, 2*bufferSize), true},
		"a signature":           {signature, true},
		"metadata, a signature": {slices.Concat(info, signature), true},
		"a cut signature":       {signature[1:], false},
		"a damaged member":      {lostMember, false},
		"a member, a signature": {slices.Concat(lostMember, signature), false},
	} {
		for _, piped := range []bool{false, true} {
			got, _, err := readDisk(t.Context(), slices.Concat(file, c.after), piped, Format{})
			if c.taken && (err != nil || !bytes.Equal(got, want)) || !c.taken && !errors.Is(err, atoll.ErrInvalid) {
				t.Errorf("%s: %d bytes, %v", name, len(got), err)
			}
		}
	}
}

func TestLongWindowHint(t *testing.T) {
	const frame = zstdMagic + "\x00\xa8\x01\x00\x00" // The window is 2 GiB, and the one block is empty.
	if _, _, err := readDisk(t.Context(), []byte(frame), true, Format{}); err == nil || !strings.Contains(err.Error(), `"zstd -dc --long=31"`) {
		t.Error(err)
	}
}
