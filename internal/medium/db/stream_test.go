package db

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A stream with its groups is there after the database was opened again, and when it is
// deleted nothing of it stays. The database says in its format that it has streams.
func TestStream(t *testing.T) {
	fs, ctx := vfs.NewMem(), context.Background()
	key := []byte("s")
	with := func(d *DB, fn func(tx *Tx, s *Entries)) {
		t.Helper()
		err := d.Update(ctx, func(tx *Tx) error {
			s, err := tx.Entries(key, true)
			if err == nil {
				fn(tx, s)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func() *DB {
		t.Helper()
		d, err := OpenFS(fs, Options{})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	d := open()
	with(d, func(tx *Tx, s *Entries) {
		for i := range 10 {
			s.Add(StreamID{1, uint64(i + 1)}, [][]byte{[]byte("n"), fmt.Append(nil, i), {}, {}})
		}
		g := s.NewGroup([]byte("g"), StreamID{}, 0)
		g.Keep(&Consumer{Name: []byte("c"), Seen: 5})
		for i := range 5 {
			g.Deliver(StreamID{1, uint64(i + 1)}, Delivery{Consumer: []byte("c"), Time: 7, Count: 1})
		}
		g.Ack(StreamID{1, 1})
		s.Del(StreamID{1, 3})
		s.Trim(Trim{Keep: 8})
	})
	if err := d.Check(ctx); err != nil {
		t.Fatal(err)
	}
	if err := d.Close(ctx); err != nil {
		t.Fatal(err)
	}
	d = open()
	if d.tx.counters.format != formatStreams {
		t.Errorf("format is %d", d.tx.counters.format)
	}
	with(d, func(tx *Tx, s *Entries) {
		if st := s.State(); s.Len() != 8 || s.First() != (StreamID{1, 2}) || st.Last != (StreamID{1, 10}) || st.Gone != (StreamID{1, 3}) || st.Added != 10 {
			t.Errorf("%d entries from %v on, %+v", s.Len(), s.First(), st)
		}
		if f := s.Get(StreamID{1, 2}); fmt.Sprintf("%q", f) != `["n" "1" "" ""]` {
			t.Errorf("entry %q", f)
		}
		g := s.Group([]byte("g"))
		if d, ok := g.Delivery(StreamID{1, 3}); !ok || string(d.Consumer) != "c" || g.Pending != 4 || g.Consumer([]byte("c")).Pending != 4 {
			t.Errorf("%+v, %v of %d", d, ok, g.Pending)
		}
		tx.Del(Stream, key)
	})
	left := func() (n int) {
		it, err := d.index.NewIter(&pebble.IterOptions{LowerBound: []byte{prefixElement}, UpperBound: []byte{prefixGarbage + 1}})
		if err != nil {
			t.Fatal(err)
		}
		for ok := it.First(); ok; ok = it.Next() {
			if it.Key()[0] != prefixFormat {
				n++
			}
		}
		it.Close()
		return n
	}
	for end := time.Now().Add(20 * time.Second); left() > 0 && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	if n := left(); n > 0 {
		t.Errorf("%d records of a deleted stream are left", n)
	}
	if err := d.Close(ctx); err != nil {
		t.Fatal(err)
	}
}

// A stream whose place a key takes is dropped in the middle of that, which must not lose
// the key's expiry.
func TestRenameToStream(t *testing.T) {
	d, err := OpenMemory(Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close(context.Background())
	tx := d.Enter()
	s, _ := tx.Entries([]byte("s"), true)
	s.NewGroup([]byte("g"), StreamID{}, 0)
	tx.Unit()
	tx.Set([]byte("a"), Raw([]byte("x")), false)
	tx.Expire(String, []byte("a"), tx.Now()+1e6)
	tx.Unit()
	if err := tx.Rename(None, []byte("a"), []byte("s")); err != nil {
		t.Error(err)
	}
	tx.Leave()
	if err := d.Check(context.Background()); err != nil {
		t.Error(err)
	}
}
