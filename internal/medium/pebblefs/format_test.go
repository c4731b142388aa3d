package pebblefs

import (
	"bytes"
	"flag"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"testing"

	"go.uber.org/goleak"

	"github.com/atollstore/atoll/internal/base/atoll"
)

var rewrite = flag.Bool("rewrite", false, "write the files in testdata anew")

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func sampleOps() []op {
	return []op{
		{code: opMkdir, name: "/db"}, {code: opCreate, id: 1, name: "/db/000001.log"},
		{code: opExtent, id: 1, ext: extent{0, 512, firstFile / atoll.BlockSize}}, {code: opSize, id: 1, size: 9000},
		{code: opLink, name: "/db/000001.log", to: "/db/copy"}, {code: opRename, name: "/db/copy", to: "/db/other"},
		{code: opRemove, name: "/db/other"},
	}
}

func sampleTree(t testing.TB) *tree {
	tr := newTree()
	for _, o := range sampleOps() {
		switch o.code {
		case opExtent:
			tr.byID[o.id].add(o.ext)
		case opSize:
			tr.byID[o.id].logged = o.size
		default:
			if _, err := tr.apply(&o); err != nil {
				t.Fatal(err)
			}
		}
	}
	return tr
}

func encodeOps(ops []op) []byte {
	p := appendNum(newFrame(magicOps), 3, 4)
	for i := range ops {
		p = appendOp(p, &ops[i])
	}
	return finishFrame(p)
}

func golden(t *testing.T, name string, got []byte) {
	t.Helper()
	if *rewrite {
		if err := os.WriteFile("testdata/"+name, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("encoding of %s changed", name)
	}
}

func TestFormats(t *testing.T) {
	p := encodeOps(sampleOps())
	golden(t, "v2.ops", p)
	if g, n, got, err := parseOps(p); err != nil || g != 3 || n != 4 || !reflect.DeepEqual(got, sampleOps()) {
		t.Errorf("operations: %v\n%+v", err, got)
	}
	p = sampleTree(t).encode(5)
	golden(t, "v2.table", p)
	got, generation, err := parseTable(p)
	if err != nil || generation != 5 || !bytes.Equal(got.encode(5), p) {
		t.Errorf("table does not survive: %v", err)
	}
	for i := range p {
		q := bytes.Clone(p)
		q[i] ^= 1
		if _, _, err := parseTable(q); err == nil {
			t.Errorf("flip of byte %d went unnoticed", i)
		}
	}
}

func FuzzFormats(f *testing.F) {
	f.Add(encodeOps(sampleOps()))
	f.Add(sampleTree(f).encode(5))
	f.Fuzz(func(t *testing.T, p []byte) {
		if len(p) < frameSize {
			return
		}
		p = finishFrame(bytes.Clone(p))
		if _, _, ops, err := parseOps(p); err == nil {
			if _, _, again, err := parseOps(encodeOps(ops)); err != nil || !reflect.DeepEqual(again, ops) {
				t.Errorf("operations do not survive another round: %v", err)
			}
		}
		_, _, _ = parseTable(p)
	})
}

// TestRoom takes and gives runs, and compares with an array.
func TestRoom(t *testing.T) {
	const units = 64
	end := int64(firstFile + units*unit)
	r, err := newRoom(newTree(), end)
	if err != nil {
		t.Fatal(err)
	}
	var used [units]bool
	var taken []span
	rng := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		if len(taken) > 0 && rng.IntN(2) == 0 {
			i := rng.IntN(len(taken))
			for u := taken[i].from; u < taken[i].to; u += unit {
				used[(u-firstFile)/unit] = false
			}
			r.give(taken[i])
			taken = slices.Delete(taken, i, i+1)
			continue
		}
		s, err := r.take(unit * (1 + rng.Int64N(9)))
		if err != nil {
			if slices.Contains(used[:], false) {
				t.Fatalf("no room, but %v", r.free)
			}
			continue
		}
		for u := s.from; u < s.to; u += unit {
			if used[(u-firstFile)/unit] {
				t.Fatalf("%v was given out twice", s)
			}
			used[(u-firstFile)/unit] = true
		}
		taken = append(taken, s)
	}
	for _, s := range taken {
		r.give(s)
	}
	if want := []span{{firstFile, end}}; !slices.Equal(r.free, want) {
		t.Errorf("free %v, want %v", r.free, want)
	}
}
