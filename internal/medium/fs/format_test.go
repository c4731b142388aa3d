package fs

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

func sampleRecord() record {
	return record{
		flags: flagExtents | flagXattrs, mode: modeReg | 0o640, nlink: 2, uid: 1000, gid: 100, rdev: 0,
		size: 5_000_000, pages: 1221, parent: 1, atime: 1, mtime: -2, ctime: 3, btime: 4,
		tail: appendExtents(nil, sampleExtents(), 0),
	}
}

func sampleExtents() []extent {
	return []extent{{0, 1000, 1 << 28}, {1000, 21, 1<<28 + 5000}, {2000, 200, 1 << 28}}
}

func golden(t *testing.T, name string, got []byte) {
	t.Helper()
	path := filepath.Join("testdata", name)
	want, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		no(t, os.MkdirAll("testdata", 0o755))
		no(t, os.WriteFile(path, got, 0o644))
		t.Fatalf("%s was missing and is written", path)
	}
	no(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("%s: the format changed", path)
	}
}

// What the first version wrote is read for ever.
func TestGolden(t *testing.T) {
	r, e := sampleRecord(), entry{ino: 77, kind: modeReg >> 12, name: "näme"}
	golden(t, "v1.inode", r.append(nil))
	golden(t, "v1.entry", appendEntry(nil, e))
	got, err := decodeRecord(r.append(nil))
	no(t, err)
	if !reflect.DeepEqual(got, r) {
		t.Errorf("read %+v, want %+v", got, r)
	}
	list, err := decodeExtents(got.tail, 0)
	no(t, err)
	if !reflect.DeepEqual(list, sampleExtents()) {
		t.Errorf("read %v", list)
	}
	if d, err := decodeEntry(appendEntry(nil, e)); err != nil || d != e {
		t.Errorf("read %+v, %v", d, err)
	}
	for name, want := range map[string]tally{
		"v1.tally": {all: Usage{5, 4096, 1, 0}, told: Usage{Size: -3}},
		"v2.tally": {all: Usage{5, 4096, 1, 0}, told: Usage{Size: -3}, changed: 7 << 32, toldEra: 5},
	} {
		b := want.append(nil)
		golden(t, name, b)
		if got, err := decodeTally(b); err != nil || got != want {
			t.Errorf("read %+v, %v", got, err)
		}
		if _, err := decodeTally(append(b, b...)); err == nil {
			t.Error("two totals in one go for one")
		}
	}
	if c := cookieOf("näme"); c != 0x3a3c35aac9262600 {
		t.Errorf("names are ordered anew: the cookie is %#x", c)
	}
}

// Whatever is in the index, decoding ends, and what it accepts is written the same.
func FuzzDecode(f *testing.F) {
	r := sampleRecord()
	f.Add(r.append(nil))
	f.Add(r.tail)
	f.Add(appendEntry(nil, entry{ino: 1, name: "x"}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := decodeRecord(b); err == nil {
			if got := r.append(nil); !bytes.Equal(got[4:], b[4:]) {
				t.Errorf("%x becomes %x", b, got)
			}
		}
		if list, err := decodeExtents(b, regionPages); err == nil {
			again, err := decodeExtents(appendExtents(nil, list, regionPages), regionPages)
			if err != nil || !reflect.DeepEqual(again, list) {
				t.Errorf("%v becomes %v, %v", list, again, err)
			}
		}
		if e, err := decodeEntry(b); err == nil && !bytes.Equal(appendEntry(nil, e), b) {
			t.Errorf("%x becomes %+v", b, e)
		}
	})
}
