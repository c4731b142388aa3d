package fs

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A file system has what the others do not need, and gives it back when they do, or when it ends.
func TestMemoryIsShared(t *testing.T) {
	tiertest.Standard(t)
	const inodes = 4096
	m := NewMemory(inodes * inodeBytes * 6)
	defer m.Close()
	const tables = inodes * inodeBytes * 6 * 3 / 8
	var all [2]*Client
	for i := range all {
		all[i] = fresh(t, Options{Memory: m, WriteDelay: time.Hour})
	}
	if a, b := all[0].f.table, all[1].f.table; a != tables*2/9 || b != (tables-2*a)*2/9 {
		t.Errorf("memtables of %d and %d bytes, from %d", a, b, tables)
	}
	for i, u := range all {
		for k := range inodes + 500 {
			made(t, u, Root, fmt.Sprint(k), modeReg, 0)
		}
		if n := u.f.inodes.held.Used() / inodeBytes; i == 0 && n < inodes*3/4 {
			t.Errorf("the only busy one has %d inodes of %d", n, inodes)
		}
		file := made(t, u, Root, "large", modeReg, 0)
		for k := range int64(8) {
			no(t, u.Write(t.Context(), file, make([]byte, 1<<20), k<<20, false))
		}
		if n := m.dirty.Used(); n > m.dirty.Limit()*3/2+2<<20 {
			t.Errorf("%d bytes wait in memory, of %d", n, m.dirty.Limit())
		}
	}
	all[0].f.inodes.trim()
	if n := m.inodes.Used() / inodeBytes; n > inodes+64 {
		t.Errorf("%d inodes are in memory, of %d", n, inodes)
	}
	no(t, all[0].f.Close(t.Context()))
	all[1].f.Abort()
	table, _ := m.index.TakeMemtable(2)
	if a, b := m.inodes.Used(), m.dirty.Used(); a != 0 || b != 0 || table != tables*2/9 {
		t.Errorf("%d bytes of inodes and %d of data were not given back; the next memtable has %d", a, b, table)
	}
}

// Who waits for memory goes on as soon as small files have gone into the index.
func TestSmallFilesGiveRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		v := fstest.New(t, c)
		defer v.Close()
		m := NewMemory(64 << 20)
		defer m.Close()
		m.dirty = budget.NewShare(budget.WriteCache, 4*pageSize)
		f, err := Open(t.Context(), v.Volume, Options{Memory: m})
		no(t, err)
		defer f.Abort()
		u, begun := f.Attach(ClientOptions{}), time.Now()
		for i := range 100 {
			made(t, u, Root, fmt.Sprint(i), modeReg, 10)
		}
		if took := time.Since(begun); took >= memoryPoll {
			t.Errorf("waited for %v", took)
		}
	})
}
