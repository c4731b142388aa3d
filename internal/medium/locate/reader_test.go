package locate

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

func TestReadsBesideALookupThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var server Server
		client, dials := NewClient(nil, slog.New(slog.DiscardHandler)), 0
		defer client.Close()
		r := client.Reader(catalog.Process{}, func(context.Context) (net.Conn, error) {
			dials++
			gateway, primary := net.Pipe()
			go server.Serve(t.Context(), primary, nil)
			return gateway, nil
		})
		const quick, hanging = 1, 2
		handle, release := NewHandle(), make(chan struct{})
		withdraw := server.Register(handle, func(_ context.Context, r Request) Piece {
			if r.Item == hanging {
				<-release
			}
			hole := volume.Located{Extents: []medium.Extent{{Blocks: 1}}, Checks: []uint16{0}}
			return Piece{Size: r.Size, Runs: []volume.LocatedRun{{Located: hole}}}
		})
		read := func(item uint64) bool {
			_, ok := r.Read(t.Context(), Request{Handle: handle, Item: item, Size: 100}, make([]byte, atoll.BlockSize))
			return ok
		}
		done := make(chan bool)
		go func() { done <- read(hanging) }()
		synctest.Wait()
		if !read(quick) || dials != 1 {
			t.Errorf("no read beside the lookup, after %d dials", dials)
		}
		if <-done || !read(quick) || dials != 2 {
			t.Errorf("the connection was not replaced, after %d dials", dials)
		}
		close(release)
		withdraw()
		tries := 0
		for range 1000 {
			if r.ShouldTry() {
				tries++
				if read(quick) {
					t.Fatal("a withdrawn handle gets locations")
				}
			}
		}
		if tries < 50 || tries > 100 {
			t.Errorf("%d of 1000 refused reads were tried", tries)
		}
	})
}
