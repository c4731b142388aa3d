package fs

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// What nobody syncs is durable after three seconds, and then nothing more is written.
func TestDurableByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		v := fstest.New(t, c)
		defer v.Close()
		f, err := Open(t.Context(), v.Volume, Options{})
		no(t, err)
		defer func() { f.Abort() }()
		time.Sleep(10 * time.Second)
		u := f.Attach(ClientOptions{})
		a, err := u.Make(Root, "a", Make{})
		no(t, err)
		want := bytes.Repeat([]byte("data"), 5000)
		no(t, u.Write(t.Context(), a.Ino, want, 0, false))
		time.Sleep(3 * time.Second)
		v.PowerCut(f.Abort, rand.New(rand.NewPCG(1, 1)))
		f, err = Open(t.Context(), v.Volume, Options{})
		no(t, err)
		got := make([]byte, len(want)+1)
		n, err := f.Attach(ClientOptions{}).Read(t.Context(), a.Ino, got, 0)
		if err != nil || !bytes.Equal(got[:n], want) {
			t.Fatalf("%d bytes of %d are there: %v", n, len(want), err)
		}
		time.Sleep(10 * time.Second)
		commits, written := f.index.done.Load(), v.Stats().LogBytes
		time.Sleep(10 * time.Second)
		if c, w := f.index.done.Load()-commits, v.Stats().LogBytes-written; c != 0 || w > 0 {
			t.Errorf("an idle file system made %d commits and wrote %d bytes", c, w)
		}
	})
}
