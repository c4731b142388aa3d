package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// count writes a number at the start of a device.
func count(dev nbd.Device, n uint64) error {
	b := host.Alloc(atoll.BlockSize)
	defer b.Release()
	clear(b.Bytes())
	binary.LittleEndian.PutUint64(b.Bytes(), n)
	return dev.Write(context.Background(), b, b.Bytes(), 0, false)
}

// counted reads the number of a version.
func counted(t *testing.T, s *Server, name string) uint64 {
	t.Helper()
	dev := open(t, s, name)
	defer export.Release(dev)
	p := make([]byte, 8)
	if err := dev.Read(t.Context(), p, 0); err != nil {
		t.Fatal(err)
	}
	return binary.LittleEndian.Uint64(p)
}

// Versions of a group are of one moment also when different servers have the volumes
// open: a program counts up in one, then in the other.
func TestGroupAcrossServers(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testGroupAcrossServers)
}

func testGroupAcrossServers(t *testing.T) {
	first := start(t, testConfig(t, testDir(t)), Options{})
	second := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
	defer mustStop(t, first)
	defer mustStop(t, second)
	create(t, first, "a", "writeback")
	create(t, first, "b", "writethrough")
	create(t, first, "idle", "")
	a, b := open(t, first, "a"), open(t, second, "b")
	defer export.Release(a)
	defer export.Release(b)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		for n := uint64(1); ctx.Err() == nil; n++ {
			if err := errors.Join(count(a, n), count(b, n)); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for i, s := range []*Server{first, second, first, second, first, second} {
		name := fmt.Sprintf("g%d", i)
		made := backup(t, client(t, s), name, "b", "idle", "a")
		if len(made) != 3 || made[0].Medium != "b" || made[0].Group == "" || made[0].Group != made[1].Group || made[2].Group != made[0].Group {
			t.Fatalf("made %v", made)
		}
		if x, y := counted(t, first, "a@"+name), counted(t, second, "b@"+name); x != y && x != y+1 {
			t.Errorf("%s: the first volume is at %d, the second at %d", name, x, y)
		}
	}
	cancel()
	wg.Wait()

	// All or none: a name that one of them has.
	backup(t, client(t, first), "taken", "b")
	c := client(t, first)
	_, err := c.Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{"a", "b"}, Name: "taken", Protected: true})
	want(t, err, atoll.ErrExist)
	l, err := c.Versions.ListVersions(t.Context(), &atollv1.ListVersionsRequest{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range l.Versions {
		if v.Name == "taken" {
			t.Errorf("a has a version of a group that failed: %v", v)
		}
	}

	// A coordinator that is heard of no more holds up writes for a moment only.
	if _, err := c.Versions.HoldGroup(t.Context(), &atollv1.HoldGroupRequest{Id: "lost", Request: &atollv1.CreateVersionRequest{Media: []string{"a"}, Name: "lost"}}); err != nil {
		t.Fatal(err)
	}
	if err := count(a, 7); err != nil {
		t.Error(err)
	}
	_, err = c.Versions.SettleGroup(t.Context(), &atollv1.SettleGroupRequest{Id: "lost", Make: true})
	want(t, err, atoll.ErrTimeout)
}
