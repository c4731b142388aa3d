package nbd_test

import (
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// exclusiveVolume is a volume with the version v1, in a cluster of two servers.
type exclusiveVolume struct {
	t                *testing.T
	gateway, primary *server.Server
	name             string
}

func TestExclusiveVolume(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testExclusiveVolume)
}

func testExclusiveVolume(t *testing.T) {
	for name, test := range map[string]func(exclusiveVolume){
		"local":  func(v exclusiveVolume) { v.testGuestAt(v.primary) },
		"remote": func(v exclusiveVolume) { v.testGuestAt(v.gateway) },
		"stop":   exclusiveVolume.testStoppedGateway,
		"device": exclusiveVolume.testDevice, "migration": exclusiveVolume.testMigration, "crash": exclusiveVolume.testDeadGateway,
	} {
		t.Run(name, func(t *testing.T) {
			gateway, primary := servertest.Pair(t)
			control := client(t, gateway)
			clienttest.Succeeds(t)(control.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20, Exclusive: true}))
			openAt(t, primary, name)
			clienttest.CreateVersion(t, control, "v1", name)
			test(exclusiveVolume{t, gateway, primary, name})
		})
	}
}

func (v exclusiveVolume) restore() error {
	return clienttest.ErrorOf(client(v.t, v.gateway).Versions.RestoreVersion(v.t.Context(), &atollv1.RestoreVersionRequest{Name: v.name + "@v1"}))
}

func (v exclusiveVolume) attach(id int) error {
	request := &atollv1.AttachVolumeRequest{Name: v.name, Id: fmt.Sprintf("%032x", id), Host: "somewhere"}
	return clienttest.ErrorOf(client(v.t, v.gateway).Volumes.AttachVolume(v.t.Context(), request))
}

func (v exclusiveVolume) set(exclusive bool) {
	v.t.Helper()
	got, err := client(v.t, v.gateway).Volumes.SetSettings(v.t.Context(), &atollv1.SetSettingsRequest{Name: v.name, Exclusive: &exclusive})
	if err != nil || got.Exclusive != exclusive {
		v.t.Fatalf("set exclusive to %t: %v, %v", exclusive, got, err)
	}
}

// wantHeld checks that no other client gets the volume, and that it cannot be restored.
func (v exclusiveVolume) wantHeld() {
	v.t.Helper()
	for _, s := range []*server.Server{v.gateway, v.primary} {
		c, err := virtualtest.DialNBD(v.t.Context(), nbd.Address{Network: "unix", Addr: clienttest.NBDSocket(s), Export: v.name}.String(), nbd.DialOptions{})
		if err == nil {
			c.Close()
		}
		want(v.t, err, atoll.ErrBusy)
	}
	want(v.t, v.attach(2), atoll.ErrBusy)
	want(v.t, v.restore(), atoll.ErrBusy)
}

func (v exclusiveVolume) testGuestAt(s *server.Server) {
	guest := dialNBD(v.t, s, v.name)
	if guest.Features().MultiConn {
		v.t.Error("the client is told that it may open more connections")
	}
	writeAt(v.t, guest, "mine", 0, false)
	v.wantHeld()
	wantText(v.t, dialNBD(v.t, s, v.name+"@v1"), "\x00")
	openAt(v.t, v.gateway, v.name)
	v.wantHeld()
	wantText(v.t, guest, "mine")
	for _, next := range []*server.Server{v.gateway, v.primary, v.primary} {
		guest.Close()
		guest = dialNBD(v.t, next, v.name)
	}
	guest.Close()
	clienttest.NoError(v.t, v.restore())
}

func (v exclusiveVolume) testDevice() {
	clienttest.NoError(v.t, v.attach(1))
	v.wantHeld()
	reader, err := virtualtest.DialNBD(v.t.Context(), nbd.Address{Network: "unix", Addr: clienttest.NBDSocket(v.gateway), Export: v.name}.String(), nbd.DialOptions{Reader: true})
	clienttest.NoError(v.t, err)
	defer reader.Close()
	if !reader.Features().ReadOnly {
		v.t.Error("a reader may write")
	}
}

// The guest waits for its server's restart, and must not find another disk then.
func (v exclusiveVolume) testStoppedGateway() {
	dialNBD(v.t, v.primary, v.name)
	clienttest.Stop(v.t, v.primary)
	want(v.t, v.restore(), atoll.ErrBusy)
	dialNBD(v.t, v.gateway, v.name).Close()
	clienttest.NoError(v.t, v.restore())
}

func (v exclusiveVolume) testMigration() {
	source := dialNBD(v.t, v.primary, v.name)
	v.set(false)
	target := dialNBD(v.t, v.gateway, v.name)
	writeAt(v.t, source, "source", 0, false)
	source.Close()
	v.set(true)
	v.wantHeld()
	wantText(v.t, target, "source")
}

// The client of a dead gateway may be reconnecting, so the volume admits a client but no restore.
func (v exclusiveVolume) testDeadGateway() {
	dead := catalog.VolumeGateway{Volume: clienttest.MediumID(v.t, v.gateway, v.name), ID: atoll.UUID{1}, Wire: "127.0.0.1:1"}
	clienttest.NoError(v.t, v.gateway.Env().Catalog.AddVolumeGateway(v.t.Context(), dead))
	want(v.t, v.restore(), atoll.ErrBusy)
	dialNBD(v.t, v.gateway, v.name).Close()
	clienttest.NoError(v.t, v.restore())
}
