package nbd_test

import (
	"bytes"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// A volume is used at both gateways at once, whichever opened it. When its owner stops,
// clients of the other go on.
func TestRelayNBD(t *testing.T) {
	virtualtest.Run(t, testRelayNBD)
}

func testRelayNBD(t *testing.T) {
	first := servertest.New(t, "--disk", clienttest.Dir(t))
	second := servertest.Join(t, first)
	ctx := t.Context()
	create(t, second, "disk1", "volatile")
	near := dialNBD(t, second, "disk1")
	data := bytes.Repeat([]byte("relayed "), 100<<10)
	if err := near.WriteAt(ctx, data, 4096, false); err != nil {
		t.Fatal(err)
	}
	clienttest.CreateVersion(t, client(t, first), "one", "disk1")
	since := nbd.SinceContext("one")
	far := dialNBD(t, first, "disk1", since)
	if clienttest.IsOpen(first, "disk1") {
		t.Fatal("the first server has opened a volume of the second")
	}
	got := make([]byte, len(data))
	if err := far.ReadAt(ctx, got, 4096); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("read from the other gateway: %v", err)
	}
	if err := far.WriteAt(ctx, []byte("changed"), 64<<10, false); err != nil {
		t.Fatal(err)
	}
	if err := near.ReadAt(ctx, got[:7], 64<<10); err != nil || string(got[:7]) != "changed" {
		t.Errorf("read what was written at the other gateway: %q, %v", got[:7], err)
	}
	var dirty int64
	err := far.Status(ctx, since, 0, 1<<20, func(n int64, flags uint32) bool {
		dirty += n * int64(flags)
		return true
	})
	if err != nil || dirty != 4096 {
		t.Errorf("changed since the version: %d bytes, %v", dirty, err)
	}
	if f, g := near.Features(), far.Features(); f != g || far.Size() != near.Size() || far.Description() != near.Description() {
		t.Errorf("features %+v, at the other gateway %+v", f, g)
	}
	want(t, far.WriteAt(ctx, got, far.Size(), false), atoll.ErrNoSpace)
	_, err = virtualtest.DialNBD(ctx, nbd.Address{Network: "unix", Addr: clienttest.NBDSocket(first), Export: "disk1@@import"}.String(), nbd.DialOptions{})
	want(t, err, atoll.ErrNotExist)
	if err != nil && !strings.Contains(err.Error(), `import to volume`) && !strings.Contains(err.Error(), `volume "disk1"`) {
		t.Errorf("the owner's words were lost: %v", err)
	}

	if err := far.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	old := second.Env().Session()
	if err := first.Env().Catalog.EndSession(ctx, old.ID()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the owner announces itself anew", func() bool { return second.Env().Session() != old })
	if err := far.ReadAt(ctx, got[:7], 64<<10); err != nil || string(got[:7]) != "changed" {
		t.Errorf("read when the owner has another session: %q, %v", got[:7], err)
	}
	mustStop(t, second)
	if err := far.ReadAt(ctx, got[:7], 64<<10); err != nil || string(got[:7]) != "changed" {
		t.Errorf("read after the owner's end: %q, %v", got[:7], err)
	}
}

// Clients who come to all gateways at once, for a volume that nobody has open, are all
// served, by one owner.
func TestRelayRace(t *testing.T) {
	virtualtest.Run(t, testRelayRace)
}

func testRelayRace(t *testing.T) {
	first := servertest.New(t, "--disk", clienttest.Dir(t))
	second := servertest.Join(t, first)
	create(t, first, "disk1", "volatile")
	var wg sync.WaitGroup
	for _, s := range []*server.Server{first, second, first, second} {
		wg.Go(func() {
			c, err := virtualtest.DialNBD(t.Context(), nbd.Address{Network: "unix", Addr: clienttest.NBDSocket(s), Export: "disk1"}.String(), nbd.DialOptions{})
			if err != nil {
				t.Error(err)
				return
			}
			if err := c.WriteAt(t.Context(), []byte{1}, 0, true); err != nil {
				t.Error(err)
			}
			_ = c.Close()
		})
	}
	wg.Wait()
}
