package sim

import (
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"sync"
	"unsafe"
)

// The runtime's scheduler goes by chance in three things: which of several ready
// cases select takes, in which order timers of one instant fire, and where an
// iteration over a map begins. And with several processors nothing is certain.
// So a run has one processor, no garbage collection, and the runtime's random
// numbers begin anew with the seed and the time at each event. A goroutine that
// the machine holds up for ten milliseconds would lose its turn to others; the
// threads of a run are told to let it go on.
//
// They are in the runtime's record of the thread, which is found by what changes
// in it when a number is drawn. Where that fails (another processor, another Go)
// runs are as good, but do not all repeat.

//go:linkname runtimeThread runtime.getm
func runtimeThread() *threadRecord

//go:linkname runtimeRandom runtime.cheaprand
func runtimeRandom() uint32

//go:linkname runtimePin runtime.procPin
func runtimePin() int

//go:linkname runtimeUnpin runtime.procUnpin
func runtimeUnpin()

// threadRecord is the beginning of the runtime's record of a thread.
type threadRecord [2048 / 8]uint64

// chacha are the random numbers of maps. They lie right before the others.
type chacha struct {
	buf     [32]uint64
	seed    [4]uint64
	i, n, c uint32
}

// randomAt is where the state of the random numbers is in a thread's record, 0
// if that is not known.
var randomAt = findRandom()

func findRandom() int {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	before := *runtimeThread()
	runtimeRandom()
	after := *runtimeThread()
	for i := range after {
		if after[i]-before[i] == 0xa0761d6478bd642f && i > int(unsafe.Sizeof(chacha{})/8) {
			c := mapRandom(runtimeThread(), i)
			for range 2 { // the first may find the numbers used up
				if next := c.buf[c.i%32]; rand.Uint64() == next {
					return i
				}
			}
		}
	}
	return 0
}

// keepsAt is where a thread's record has the reason, a string, why a goroutine
// keeps its turn, 0 if that is not known. Right behind it is the number of locks
// held, which pinning raises.
var keepsAt = findKeeps()

func findKeeps() int {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	t := runtimeThread()
	before := *t
	runtimePin()
	pinned := *t
	runtimeUnpin()
	for i := range pinned {
		if pinned[i] == before[i]+1 && uint32(before[i]) == 0 && i > 3 && before[i-1] == 0 && before[i-2] == 0 && before[i-3] == 0 {
			return i - 2
		}
	}
	return 0
}

const keepsReason = "simulation"

// threads are those whose goroutines keep their turn.
var threads struct {
	sync.Mutex
	list []*threadRecord
}

// keep lets the goroutines of a thread keep their turn until letGo.
func keep(t *threadRecord) {
	if keepsAt == 0 || t[keepsAt+1] != 0 {
		return
	}
	threads.Lock()
	defer threads.Unlock()
	threads.list = append(threads.list, t)
	t[keepsAt], t[keepsAt+1] = uint64(uintptr(unsafe.Pointer(unsafe.StringData(keepsReason)))), uint64(len(keepsReason))
}

func letGo() {
	threads.Lock()
	defer threads.Unlock()
	for _, t := range threads.list {
		t[keepsAt], t[keepsAt+1] = 0, 0
	}
	threads.list = nil
}

func mapRandom(t *threadRecord, at int) *chacha {
	return (*chacha)(unsafe.Pointer(&t[at-int(unsafe.Sizeof(chacha{})/8)]))
}

// align makes the runtime's random numbers follow from x.
func align(x uint64) {
	if randomAt == 0 {
		return
	}
	t := runtimeThread()
	keep(t)
	t[randomAt] = x
	c := mapRandom(t, randomAt)
	for i := range c.buf {
		x = x*6364136223846793005 + 1442695040888963407
		c.buf[i] = x ^ x>>29
	}
	c.seed, c.i, c.n, c.c = [4]uint64(c.buf[28:]), 0, 28, 12
}

// oneRun is held during a run. The collector does not start on a thread whose
// goroutines keep their turn: a second run would wait for it for ever.
var oneRun sync.Mutex

// undisturbed keeps the collector and other runs away until what it returns is
// called.
func undisturbed() func() {
	oneRun.Lock()
	runtime.GC()
	percent := debug.SetGCPercent(-1)
	return func() {
		letGo()
		debug.SetGCPercent(percent)
		oneRun.Unlock()
	}
}
