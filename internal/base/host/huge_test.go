package host

import (
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
)

// Buffers of an arena never overlap, and when all are back it is whole again.
func TestArena(t *testing.T) {
	a := newArena(make([]byte, 2<<maxClass))
	var wg sync.WaitGroup
	for owner := range byte(8) {
		wg.Go(func() {
			for range 2000 {
				b := a.take(unitClass + rand.IntN(maxClass-unitClass+1))
				if b == nil {
					continue
				}
				for i := 0; i < b.Cap(); i += 1 << unitClass {
					b.mem[i] = owner
				}
				runtime.Gosched()
				for i := 0; i < b.Cap(); i += 1 << unitClass {
					if b.mem[i] != owner {
						t.Errorf("%d and %d have the same memory", owner, b.mem[i])
						return
					}
				}
				a.give(b)
			}
		})
	}
	wg.Wait()
	first, second := a.take(maxClass), a.take(maxClass)
	if first == nil || second == nil || a.take(unitClass) != nil {
		t.Fatal("an arena of two of the largest buffers has not room for exactly these")
	}
	first.refs.Store(1)
	if first.Release(); a.take(unitClass) == nil {
		t.Error("a released buffer is not back")
	}
}
