package fs

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// The disks begin while a long write goes on, not when memory is full or a time has come.
func TestWritesBeginEarly(t *testing.T) {
	ctx := t.Context()
	v := fstest.New(t, mediumtest.NewCluster(t, 3))
	defer v.Close()
	const most = 8 << 20
	m := NewMemory(3 * most)
	defer m.Close()
	f, err := Open(ctx, v.Volume, Options{WriteDelay: time.Hour, Memory: m})
	no(t, err)
	u := f.Attach(ClientOptions{})
	a, err := u.Make(Root, "a", Make{Mode: modeReg | 0o644})
	no(t, err)
	for off := int64(0); off < most/2; off += 1 << 20 {
		no(t, u.Write(ctx, a.Ino, make([]byte, 1<<20), off, false))
	}
	for end := time.Now().Add(time.Minute); f.dirty.bytes.Used() > most/4; <-time.After(time.Millisecond) {
		if time.Now().After(end) {
			t.Errorf("%d bytes wait in memory", f.dirty.bytes.Used())
			break
		}
	}
	u.Close()
	no(t, f.Close(ctx))
}
