package budget

import "testing"

func TestCollectorGetsSlackOnlyWhenTheHeapIsFull(t *testing.T) {
	p := &process{heap: 240, maxSlack: 40}
	for u, want := range map[usage]int64{
		{live: 180}:               240,
		{live: 190}:               260,
		{live: 500}:               280,
		{live: 90, offHeap: 100}:  140,
		{live: 115, offHeap: 100}: 160,
		{live: 50, offHeap: 200}:  120,
	} {
		if have := p.collectorLimit(u); have != want {
			t.Errorf("%+v: the limit is %d, want %d", u, have, want)
		}
	}
}
