package db

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// What is read ahead is what a look finds, is in memory then, and is never older than what
// was changed meanwhile.
func TestAhead(t *testing.T) {
	fs := vfs.NewMem()
	ctx := context.Background()
	d, err := OpenFS(fs, Options{})
	if err != nil {
		t.Fatal(err)
	}
	fill := func(tx *Tx) error {
		for i := range 100 {
			tx.Set(fmt.Appendf(nil, "s%d", i), Value("\x00old"), false)
		}
		_, err := tx.HSet([]byte("h"), []byte("f"), Value("\x00in"))
		return err
	}
	if err := d.Update(ctx, fill); err != nil {
		t.Fatal(err)
	}
	if err := d.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if d, err = OpenFS(fs, Options{}); err != nil { // with nothing in memory
		t.Fatal(err)
	}
	defer d.Close(ctx)
	reads := &counted{reader: d.index}
	tx := d.Enter() // the sweeper is about, too
	tx.base = reads
	tx.Leave()
	wants := []Want{{Key: []byte("h"), Members: [][]byte{[]byte("f"), []byte("none")}}, {Key: []byte("missing")}}
	for i := range 100 {
		wants = append(wants, Want{Key: fmt.Appendf(nil, "s%d", i)})
	}
	look := func(want string) {
		t.Helper()
		tx := d.Enter()
		defer tx.Leave()
		for _, w := range wants[2:] {
			if v, err := tx.Get(w.Key); string(v[1:]) != want || err != nil {
				t.Fatalf("%s is %q, %v, not %q", w.Key, v, err, want)
			}
		}
		if v, err := tx.HGet([]byte("h"), []byte("f")); string(v) != "\x00in" || err != nil {
			t.Errorf("the field is %q, %v", v, err)
		}
		if v, err := tx.HGet([]byte("h"), []byte("none")); v != nil || err != nil {
			t.Errorf("a missing field is %q, %v", v, err)
		}
	}
	ahead := func() func() {
		tx := d.Enter()
		defer tx.Leave()
		return tx.Ahead(wants)
	}

	late := ahead()
	if late == nil {
		t.Fatal("there is nothing to read in a database that was just opened")
	}
	change := func(tx *Tx) error {
		for _, w := range wants[2:] {
			tx.Set(w.Key, Value("\x00new"), false)
		}
		return nil
	}
	read := ahead()
	read()
	before := reads.n.Load()
	look("old")
	if n := reads.n.Load() - before; n != 0 {
		t.Errorf("%d reads of what was read ahead", n)
	}
	if ahead() != nil {
		t.Error("what is in memory is to be read again")
	}
	if err := d.Update(ctx, change); err != nil {
		t.Fatal(err)
	}
	tx = d.Enter()
	tx.shelf.clear() // as when others took the room
	tx.Leave()
	late()
	look("new")
}

type counted struct {
	reader
	n atomic.Int64
}

func (c *counted) Get(key []byte) ([]byte, io.Closer, error) {
	c.n.Add(1)
	return c.reader.Get(key)
}

// A database that closes waits for those who read ahead.
func TestAheadAtTheEnd(t *testing.T) {
	d, err := OpenMemory(Options{})
	if err != nil {
		t.Fatal(err)
	}
	tx := d.Enter()
	tx.shelf.known = known{}
	read := tx.Ahead([]Want{{Key: []byte("a")}})
	tx.Leave()
	if read == nil {
		t.Fatal("nothing to read")
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := d.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	for d.Err() == nil {
		runtime.Gosched()
	}
	read()
	wg.Wait()
}
