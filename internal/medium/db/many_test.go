package db_test

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Hundreds of databases are open at once in the memory that they share.
func TestManyOpen(t *testing.T) {
	tiertest.Standard(t)
	heap := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	mem := db.NewMemory(64 << 20)
	defer mem.Close()
	before := heap()
	const n = 200
	for i := range n {
		d, err := db.OpenMemory(db.Options{Memory: mem})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close(ctx)
		update(t, d, func(tx *db.Tx) error {
			for j := range 100 {
				tx.Set(fmt.Appendf(nil, "key%d", j), raw(fmt.Sprint(i)), false)
			}
			return nil
		})
	}
	if used := heap() - before; used > 64<<20+n<<20 {
		t.Errorf("%d databases use %d MiB", n, used>>20)
	} else {
		t.Logf("%d databases use %d MiB", n, used>>20)
	}
}

// Databases use what is lent to them and no more, and give it back though they are idle.
func TestLend(t *testing.T) {
	mem := db.NewMemory(4 << 20)
	defer mem.Close()
	d, err := db.OpenMemory(db.Options{Memory: mem})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close(ctx)
	value := func(i int) db.Value { return raw(fmt.Sprintf("%01000d", i)) }
	const lent, keys = 2 << 20, 5000
	mem.Lend(lent)
	update(t, d, func(tx *db.Tx) error {
		for i := range keys {
			tx.Set(fmt.Append(nil, i), value(i), false)
		}
		return nil
	})
	if have := mem.Borrowed(); have > lent || have < lent*9/10 {
		t.Errorf("%d bytes are used of %d that were lent", have, lent)
	}
	for i := 0; i < 1000 && mem.Borrowed() > 0; i++ { // the sweeper may have the turn
		mem.Lend(0)
	}
	if have := mem.Borrowed(); have != 0 {
		t.Errorf("%d bytes were not given back", have)
	}
	update(t, d, func(tx *db.Tx) error {
		for i := range keys {
			if v, err := tx.Get(fmt.Append(nil, i)); err != nil || string(v) != string(value(i)) {
				return fmt.Errorf("key %d is %.20q, %v", i, v, err)
			}
		}
		return nil
	})
}
