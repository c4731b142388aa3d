package remote

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// packRef names a pack, with the pages and bytes of its first generation.
type packRef struct {
	packID
	pages uint16
	size  uint32
}

// unsentSession marks pages that are in no pack yet. In a pack's table it stands for that pack.
const unsentSession = math.MaxUint64

func unsentPack() packRef { return packRef{packID: packID{session: unsentSession}, pages: packPages} }

// extent says where consecutive pages are: in consecutive slots of a pack, or nowhere if they are zeros.
type extent struct {
	page, count uint64
	pack        packRef
	slot        uint64
}

func (e extent) end() uint64  { return e.page + e.count }
func (e extent) bytes() int64 { return int64(e.count) * PageSize }
func (e extent) hole() bool   { return e.pack.session == 0 }
func (e extent) unsent() bool { return e.pack.session == unsentSession }

// cut removes up to n pages from the front of e and returns them.
func (e *extent) cut(n uint64) extent {
	front := *e
	front.count = min(n, e.count)
	e.page += front.count
	e.count -= front.count
	if !e.hole() {
		e.slot += front.count
	}
	return front
}

// extend adds next to e if it continues it.
func (e *extent) extend(next extent) bool {
	adjacent := e.count != 0 && e.end() == next.page && e.pack == next.pack
	if !adjacent || !e.hole() && e.slot+e.count != next.slot {
		return false
	}
	e.count += next.count
	return true
}

func appendExtent(list []extent, e extent) []extent {
	if len(list) > 0 && list[len(list)-1].extend(e) {
		return list
	}
	return append(list, e)
}

// slotSet is a set of a pack's slots.
type slotSet [packPages / 64]uint64

func (s *slotSet) add(e extent) {
	for slot, end := e.slot, e.slot+e.count; slot < end; {
		n := min(end-slot, 64-slot%64)
		s[slot/64] |= (math.MaxUint64 >> (64 - n)) << (slot % 64)
		slot += n
	}
}

func (s *slotSet) has(slot uint64) bool { return s[slot/64]>>(slot%64)&1 != 0 }

func (s *slotSet) count() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// extentEncoder encodes ascending, disjoint extents.
type extentEncoder struct {
	data  []byte
	count int
	end   uint64
	packs map[packRef]uint64
}

func (w *extentEncoder) add(e extent) {
	w.put(e.page-w.end, e.count)
	w.end = e.end()
	w.count++
	if e.hole() {
		w.put(0)
	} else if number := w.packs[e.pack]; number != 0 {
		w.put(number, e.slot)
	} else {
		if w.packs == nil {
			w.packs = map[packRef]uint64{}
		}
		number = uint64(len(w.packs) + 1)
		w.packs[e.pack] = number
		w.put(number, e.pack.session, uint64(e.pack.number), uint64(e.pack.pages), uint64(e.pack.size), e.slot)
	}
}

func (w *extentEncoder) put(numbers ...uint64) {
	for _, n := range numbers {
		w.data = binary.AppendUvarint(w.data, n)
	}
}

// extentDecoder reads what an extentEncoder wrote. After bad input it returns zeros, and err says so.
type extentDecoder struct {
	data  []byte
	end   uint64
	packs []packRef
	bad   bool
}

func (d *extentDecoder) more() bool { return len(d.data) > 0 && !d.bad }

func (d *extentDecoder) err() error {
	if d.bad {
		return fmt.Errorf("malformed contents: %w", atoll.ErrCorrupt)
	}
	return nil
}

func (d *extentDecoder) number(minimum, maximum uint64) uint64 {
	v, n := binary.Uvarint(d.data)
	d.bad = d.bad || n <= 0 || v < minimum || v > maximum
	if d.bad {
		return 0
	}
	d.data = d.data[n:]
	return v
}

func (d *extentDecoder) take(n int) []byte {
	d.bad = d.bad || len(d.data) < n
	if d.bad {
		return make([]byte, n)
	}
	p := d.data[:n]
	d.data = d.data[n:]
	return p
}

func (d *extentDecoder) next() extent {
	e := extent{page: d.end + d.number(0, maxPages-d.end)}
	e.count = d.number(1, maxPages-e.page)
	if number := int(d.number(0, uint64(len(d.packs)+1))); number > 0 {
		if number > len(d.packs) {
			d.packs = append(d.packs, packRef{
				packID: packID{d.number(1, math.MaxUint64), uint32(d.number(0, math.MaxUint32))},
				pages:  uint16(d.number(1, packPages)),
				size:   uint32(d.number(0, math.MaxUint32)),
			})
		}
		e.pack, e.slot = d.packs[number-1], d.number(0, packPages)
		d.bad = d.bad || e.slot+e.count > uint64(e.pack.pages)
	}
	if d.bad {
		return extent{}
	}
	d.end = e.end()
	return e
}
