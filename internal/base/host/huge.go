package host

import (
	"sync"
	"sync/atomic"
)

// A disk is told of each piece of physical memory that a transfer touches: 256 for a MiB in
// ordinary pages, which is more than many take in one request, and one or two in huge pages.
// Virtual disks read up to four times as fast into those. So large buffers come from an arena of
// huge pages while that has room.

const (
	hugePage  = 2 << 20
	unitClass = maxClass - 6 // 128 KiB: the units of the largest buffer are the bits of a word
)

// arena gives out aligned runs of units. Its memory is never given back.
type arena struct {
	mem     []byte
	used    []atomic.Uint64 // a bit for each unit
	buffers []Buffer        // by their first unit
}

// huge is the arena of the process, as pools are its other buffers.
var huge struct {
	once sync.Once
	atomic.Pointer[arena]
}

// UseHugePages lets buffers of more than 64 KiB take up to so many bytes outside of the heap, in
// multiples of 8 MiB, and returns how many that are: none where the kernel has no transparent huge
// pages. They are taken when first used. The first call in a process counts.
func UseHugePages(bytes int64) int64 {
	huge.once.Do(func() { huge.Store(mapArena(int(bytes >> maxClass << maxClass))) })
	if a := huge.Load(); a != nil {
		return int64(len(a.mem))
	}
	return 0
}

func newArena(mem []byte) *arena {
	return &arena{mem, make([]atomic.Uint64, len(mem)>>maxClass), make([]Buffer, len(mem)>>unitClass)}
}

// units returns how many units a buffer of a class has, and as many bits.
func units(class int) (n int, mask uint64) {
	n = 1 << (class - unitClass)
	return n, ^uint64(0) >> (64 - n)
}

// take returns the first free buffer of a class, so that few pages are ever touched; nil if there
// is none, or no arena.
func (a *arena) take(class int) *Buffer {
	if a == nil || class < unitClass {
		return nil
	}
	n, mask := units(class)
	for unit := 0; unit < len(a.buffers); {
		word, bits := &a.used[unit/64], mask<<(unit%64)
		if old := word.Load(); old&bits != 0 {
			unit += n
		} else if word.CompareAndSwap(old, old|bits) {
			b := &a.buffers[unit]
			b.mem, b.class, b.arena, b.unit = a.mem[unit<<unitClass:][:1<<class:1<<class], class, a, unit
			return b
		}
	}
	return nil
}

// give takes a buffer back.
func (a *arena) give(b *Buffer) {
	_, mask := units(b.class)
	a.used[b.unit/64].And(^(mask << (b.unit % 64)))
}
