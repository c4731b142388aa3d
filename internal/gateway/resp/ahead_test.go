package resp_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// slowFS takes as long to read as a disk, and notes how many reads there were at once.
type slowFS struct {
	vfs.FS
	now, most atomic.Int32
}

func (s *slowFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return &slowFile{f, s}, nil
}

type slowFile struct {
	vfs.File
	s *slowFS
}

func (f *slowFile) ReadAt(p []byte, off int64) (int, error) {
	now := f.s.now.Add(1)
	for most := f.s.most.Load(); now > most && !f.s.most.CompareAndSwap(most, now); most = f.s.most.Load() {
	}
	for begun := time.Now(); time.Since(begun) < 100*time.Microsecond; {
		runtime.Gosched()
	}
	defer f.s.now.Add(-1)
	return f.File.ReadAt(p, off)
}

// onSlowDisk returns a database with n keys, none of which is in memory.
func onSlowDisk(t *testing.T, n int) (*db.DB, *slowFS) {
	disk := &slowFS{FS: vfs.NewMem()}
	ctx := context.Background()
	d, err := db.OpenFS(disk, db.Options{})
	if err != nil {
		t.Fatal(err)
	}
	err = d.Update(ctx, func(tx *db.Tx) error {
		for i := range n {
			tx.Set(fmt.Appendf(nil, "key%d", i), db.Value(fmt.Sprintf("\x00%0100d", i)), false)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Close(ctx); err != nil { // which writes tables
		t.Fatal(err)
	}
	if d, err = db.OpenFS(disk, db.Options{}); err != nil {
		t.Fatal(err)
	}
	return d, disk
}

// Requests that wait for a look ahead are answered, though the end of the input is behind them.
func TestHalfCloseWhileCold(t *testing.T) {
	const n = 2000
	d, _ := onSlowDisk(t, n)
	addr, s := start(t, resp.Options{})
	s.put("db0", d)
	c := dial(t, addr)
	var b strings.Builder
	for k := 0; k < n; k += 100 {
		b.WriteString(encode("GET", fmt.Sprintf("key%d", k)))
	}
	io.WriteString(c, b.String())
	c.Conn.(*net.TCPConn).CloseWrite()
	for k := 0; k < n; k += 100 {
		if have := c.reply(false); have != fmt.Sprintf("%0100d", k) {
			t.Fatalf("key%d: %s", k, have)
		}
	}
}

// What many requests need from the disk is read side by side, and the answers are right and in
// order, also with changes in between.
func TestReadsSideBySide(t *testing.T) {
	tiertest.Standard(t)
	const n = 20_000
	d, disk := onSlowDisk(t, n)
	addr, s := start(t, resp.Options{})
	s.put("db0", d)
	c := dial(t, addr)
	disk.most.Store(0)
	for round := range 20 {
		var b strings.Builder
		var want []string
		for i := range 100 {
			k := (round*100 + i) * 7919 % n
			b.WriteString(encode("GET", fmt.Sprintf("key%d", k)) + encode("SET", fmt.Sprintf("key%d", k), "new") + encode("GET", fmt.Sprintf("key%d", k)))
			want = append(want, fmt.Sprintf("%0100d", k), "+OK", "new")
		}
		if _, err := io.WriteString(c, b.String()); err != nil {
			t.Fatal(err)
		}
		for i, w := range want {
			if have := c.reply(false); have != w {
				t.Fatalf("round %d, reply %d: %s, want %s", round, i, have, w)
			}
		}
	}
	if most := disk.most.Load(); most < 4 {
		t.Errorf("%d reads at once", most)
	}
}
