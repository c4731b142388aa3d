package fuse

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"os"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/locate"
)

// locateAsHole is a volume.Locator whose extents are read without nodes.
func locateAsHole(_ atoll.Ordinal, _, n atoll.BlockNo) (medium.Extent, bool) {
	return medium.Extent{Blocks: n}, true
}

// replicaOptions returns the options of a server's relay and of its primary. reads counts the reads from replicas.
func replicaOptions(t *testing.T, reads *atomic.Int64) Options {
	server, client, handle := new(locate.Server), locate.NewClient(nil, slog.New(slog.DiscardHandler)), locate.NewHandle()
	t.Cleanup(func() { no(t, client.Close()) })
	reader := client.Reader(catalog.Process{}, func(context.Context) (net.Conn, error) {
		gateway, primary := net.Pipe()
		go server.Serve(t.Context(), primary, nil)
		return gateway, nil
	})
	return Options{
		Locations: &Locations{Server: server, Handle: handle, Locator: locateAsHole},
		Replicas: &Replicas{
			Reader: reader, Handle: handle, MinBytes: locate.MinBytes,
			Memory: budget.NewShare(budget.ReadAhead, 8<<20), Count: func(int) { reads.Add(1) },
		},
	}
}

func TestRoundTripsOfLargeDirectRead(t *testing.T) {
	refuse := func(atoll.Ordinal, atoll.BlockNo, atoll.BlockNo) (medium.Extent, bool) { return medium.Extent{}, false }
	for name, c := range map[string]struct {
		adjust             func(*Options)
		located, forwarded int64
	}{
		"located":      {func(*Options) {}, 1, 0},
		"refused":      {func(o *Options) { o.Locations.Locator = refuse }, 0, 1},
		"no locations": {func(o *Options) { o.Locations, o.Replicas.Reader = nil, nil }, 0, 8},
		"no replicas":  {func(o *Options) { o.Locations, o.Replicas = nil, nil }, 0, 8},
	} {
		t.Run(name, func(t *testing.T) {
			var located atomic.Int64
			o := replicaOptions(t, &located)
			c.adjust(&o)
			m, data := newPrimary(t).mountCounted(t, o), make([]byte, 1<<20)
			rand.Read(data)
			no(t, errors.Join(os.WriteFile(m.Dir()+"/x", data, 0o644), m.Sync(t.Context())))
			if n := m.requests[opWrite].Load() + m.early.Load(); n < int64(len(data)/farWrite) {
				t.Errorf("1 MiB was written with only %d requests", n)
			}
			got, err := unix.Mmap(-1, 0, len(data), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
			no(t, err)
			defer unix.Munmap(got)
			no(t, withFile(m.Dir()+"/x", unix.O_RDONLY|unix.O_DIRECT, func(fd int) error {
				_, err := unix.Read(fd, got)
				return err
			}))
			if n := m.requests[opRead].Load(); located.Load() != c.located || n != c.forwarded {
				t.Errorf("%d reads were located and %d forwarded, want %d and %d", located.Load(), n, c.located, c.forwarded)
			}
			if c.forwarded > 0 && !bytes.Equal(got, data) {
				t.Error("the data differ from what was written")
			}
		})
	}
}

func TestLookupDoesNotWaitForReplays(t *testing.T) {
	p := newPrimary(t)
	crashed := p.f.Attach(fs.ClientOptions{Hold: true, Session: &fs.SessionOptions{Journal: true, Pause: func() {}}})
	a, err := crashed.Make(fs.Root, "x", fs.Make{})
	no(t, err)
	no(t, crashed.Write(t.Context(), a.Ino, bytes.Repeat([]byte{1}, farWrite), 0, false))
	_, err = crashed.Checkpoint(t.Context(), true, always)
	no(t, err)
	located := func() bool {
		s := &responder{raw: &raw{c: p.f.Attach(fs.ClientOptions{}), asks: true, life: t.Context()}, usage: new(Usage)}
		defer s.raw.c.Close()
		return s.locate(t.Context(), locate.Request{Item: a.Ino, Size: farWrite}, locateAsHole).Runs != nil
	}
	if !located() {
		t.Fatal("a stored file is not located")
	}
	p.crash()
	if located() {
		t.Error("the lookup has outwaited or ignored the replay of another mount")
	}
}
