package server

import "testing"

// The heap and the program's own memory together are what --memory says, from 320 MB on.
func TestHeapLimit(t *testing.T) {
	for _, mb := range []int64{320, 512, 1 << 10, 64 << 10} {
		if have := heapLimit(mb<<20) + programBytes; have != mb<<20 {
			t.Errorf("--memory %dM: %d MB in all", mb, have>>20)
		}
	}
	if have := heapLimit(64 << 20); have != 128<<20 {
		t.Errorf("--memory 64M: a heap of %d MB", have>>20)
	}
}

// What others need is taken from the cache of blocks, and given back when they need less.
func TestCacheRoom(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct{ live, cached, want int64 }{
		{100 * mb, 80 * mb, 280 * mb},
		{300 * mb, 280 * mb, 280 * mb},
		{400 * mb, 280 * mb, 180 * mb},
		{290 * mb, 0, 10 * mb},
	} {
		if have := cacheRoom(400*mb, c.live, c.cached); have != c.want {
			t.Errorf("%d MB in use, %d of them cached: %d MB", c.live/mb, c.cached/mb, have/mb)
		}
	}
}

func TestDivide(t *testing.T) {
	for _, c := range []struct{ blocks, records, forBlocks, forRecords int64 }{
		{100, 0, 100, 50},
		{0, 100, 50, 100},
		{100, 20, 80, 50},
		{10, 95, 50, 90},
		{70, 70, 50, 50},
	} {
		if b, r := divide(100, c.blocks, c.records); b != c.forBlocks || r != c.forRecords {
			t.Errorf("%+v: %d for blocks, %d for records", c, b, r)
		}
	}
}
