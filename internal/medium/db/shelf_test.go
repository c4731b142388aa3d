package db

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// What the shelf knows is always the last that it was told, also when it is far too
// small for all.
func TestShelf(t *testing.T) {
	tiertest.Standard(t)
	rng := rand.New(rand.NewPCG(1, 2))
	m := &Memory{shelves: 1 << 20}
	s := newShelf(m)
	told := make(map[string][]byte)
	known, asked := 0, 0
	for i := range 300_000 {
		if i%50_000 == 0 { // it grows and shrinks
			m.lent.Store(int64(i % 100_000 * 80))
			s.trim(0)
		}
		key := fmt.Sprintf("key%d", rng.IntN(20_000))
		if rng.IntN(3) > 0 {
			asked++
			if val, ok := s.get([]byte(key)); ok {
				known++
				if want := told[key]; string(val) != string(want) || (val == nil) != (want == nil) {
					t.Fatalf("after %d: %s is %q, not %q", i, key, val, want)
				}
			}
			continue
		}
		var val []byte
		switch rng.IntN(20) {
		case 0: // none
		case 1:
			val = make([]byte, shelfRecord-8+rng.IntN(20))
		default:
			val = fmt.Appendf([]byte{}, "%0*d", rng.IntN(60), i)
		}
		s.put([]byte(key), val)
		told[key] = val
	}
	m.lent.Store(0)
	s.trim(0)
	if size := s.bytes(); size > m.shelves || size != m.shelved.Load() {
		t.Errorf("%d bytes are on a shelf for %d, which counts %d", size, m.shelves, m.shelved.Load())
	}
	if known < asked/10 {
		t.Errorf("the shelf knew %d of %d", known, asked)
	}
	s.clear()
	if m.shelved.Load() != 0 {
		t.Errorf("%d bytes are counted when there are none", m.shelved.Load())
	}
}

// With room enough nearly all records are found, also while their slots move.
func TestShelfGrows(t *testing.T) {
	tiertest.Standard(t)
	s := newShelf(&Memory{shelves: 64 << 20})
	key := func(i int) []byte { return fmt.Appendf(nil, "key%040d", i) }
	const n = 100_000
	missed := 0
	for i := range n {
		s.put(key(i), []byte("value"))
		if _, ok := s.get(key(i / 2)); !ok {
			missed++
		}
	}
	if missed > n/250 {
		t.Errorf("%d of %d records were not found", missed, n)
	}
}

// The filters of a database of usual size take few keys for present that are not.
func TestKnownErrsSeldom(t *testing.T) {
	tiertest.Standard(t)
	rng := rand.New(rand.NewPCG(1, 2))
	k := known{all: true}
	for range 1_000_000 {
		k.add(rng.Uint64(), 64<<20)
	}
	wrong := 0
	for range 100_000 {
		if k.has(rng.Uint64()) {
			wrong++
		}
	}
	if t.Logf("%d of 100000", wrong); wrong > 500 {
		t.Fail()
	}
}

// The length of a value may equal the mark for no record.
func TestShelfTakesNoLengthForNone(t *testing.T) {
	s := newShelf(&Memory{shelves: 1 << 20})
	s.put([]byte("long"), nil)
	s.put([]byte("next"), []byte("value"))
	s.put([]byte("long"), make([]byte, noRecord))
	if val, ok := s.get([]byte("long")); ok && len(val) != noRecord {
		t.Errorf("the long record has %d bytes", len(val))
	}
	if val, _ := s.get([]byte("next")); string(val) != "value" {
		t.Errorf("its neighbor is %q", val)
	}
}
