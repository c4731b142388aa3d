package server

import (
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/client/attach"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

// attached is a cluster of two in which devices use gateway, and volumes open at primary.
type attached struct{ gateway, primary *Server }

func (a attached) describe(t *testing.T, name string) *atollv1.Volume {
	t.Helper()
	r, err := client(t, a.primary).Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: name, Open: true})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (a attached) try(t *testing.T, name string, o attach.Options) (*attach.Volume, error) {
	o.API, o.Volume = client(t, a.gateway), a.describe(t, name)
	o.Volume.Urls = a.gateway.nbd.URLs(catalogRecord(t, a.gateway, name), name, true)
	v, err := attach.Open(t.Context(), o)
	if err == nil {
		t.Cleanup(func() { _ = v.Close() }) // Some devices are fenced.
	}
	return v, err
}

func (a attached) open(t *testing.T, name string, o attach.Options) *attach.Volume {
	t.Helper()
	v, err := a.try(t, name, o)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func writeText(t *testing.T, v *attach.Volume, text string) {
	t.Helper()
	if err := v.WriteAt(t.Context(), []byte(text), 0); err != nil {
		t.Fatal(err)
	}
}

func readText(t *testing.T, v *attach.Volume, text string) {
	t.Helper()
	p := make([]byte, len(text))
	if err := v.ReadAt(t.Context(), p, 0); err != nil || string(p) != text {
		t.Errorf("read %q, %v, want %q", p, err, text)
	}
}

func TestAttachments(t *testing.T) {
	t.Parallel()
	var a attached
	a.gateway, a.primary = pair(t, Options{})
	for name, test := range map[string]func(*testing.T, string){
		"generations": a.testGenerations, "failover": a.testFailover, "exclusive": a.testExclusive, "busy": a.testBusy,
		"slot": a.testSlot, "readonly": a.testReadOnly, "resize": a.testResize, "refusals": a.testRefusals,
		"shared": a.testShared, "freeze": a.testFreeze,
	} {
		t.Run(name, func(t *testing.T) {
			create(t, a.gateway, name, "volatile")
			test(t, name)
		})
	}
}

// A connection ends the attachment's earlier one at any gateway, and an earlier one cannot return.
func (a attached) testGenerations(t *testing.T, name string) {
	a.describe(t, name)
	at := nbd.Attachment{ID: atoll.UUID{1}}
	var last *nbd.Client
	for _, s := range []*Server{a.gateway, a.primary, a.gateway} {
		at.Generation += 2
		c, err := clienttest.DialAttachment(t, s, name, at)
		if err != nil {
			t.Fatal(err)
		}
		if e, _ := c.Attached(); e.Primary == 0 || e.Since == 0 {
			t.Errorf("epochs %+v", e)
		}
		if last != nil && last.WriteAt(t.Context(), []byte("old"), 0, true) == nil {
			t.Errorf("generation %d writes after %d has connected", at.Generation-2, at.Generation)
		}
		last = c
	}
	at.Generation--
	_, err := clienttest.DialAttachment(t, a.primary, name, at)
	want(t, err, atoll.ErrConflict)
	if err := errors.Join(last.Ping(t.Context()), last.WriteAt(t.Context(), []byte("new"), 0, true)); err != nil {
		t.Error(err)
	}
}

func (a attached) testFailover(t *testing.T, name string) {
	v := a.open(t, name, attach.Options{Host: "one"})
	for _, to := range []*Server{a.gateway, a.primary} {
		writeText(t, v, "moved")
		moveTo(t, a.gateway, name, to)
		readText(t, v, "moved")
	}
	// The primary loses its cache, and the volume is opened again.
	writeText(t, v, "again")
	loseCache(t, a.primary, name)
	readText(t, v, "again")
}

// Of two devices that write in turn, neither replays over the other.
func (a attached) testShared(t *testing.T, name string) {
	one, two := a.open(t, name, attach.Options{Host: "one"}), a.open(t, name, attach.Options{Host: "two"})
	for range 3 { // By the last round, both devices make each write durable.
		writeText(t, one, "older")
		writeText(t, two, "newer")
	}
	readText(t, one, "newer")
	loseCache(t, a.primary, name)
	readText(t, one, "newer")
	readText(t, two, "newer")
}

func (a attached) testExclusive(t *testing.T, name string) {
	one, two := a.open(t, name, attach.Options{Host: "one"}), a.open(t, name, attach.Options{Host: "two"})
	_, err := a.try(t, name, attach.Options{Host: "three", Exclusive: true})
	want(t, err, atoll.ErrBusy)
	if err := two.Close(); err != nil {
		t.Fatal(err)
	}
	if list := a.describe(t, name).Attachments; len(list) != 1 || list[0].Host != "one" || !list[0].Connected {
		t.Errorf("attachments after a detach: %v", list)
	}
	three := a.open(t, name, attach.Options{Host: "three", Exclusive: true, Force: true})
	writeText(t, three, "three")
	want(t, one.WriteAt(t.Context(), []byte("stale"), 0), nbd.ErrDetached)
	moveTo(t, a.gateway, name, a.gateway) // the next primary knows it too
	if _, err = a.try(t, name, attach.Options{Host: "four"}); !errors.Is(err, atoll.ErrBusy) || !strings.Contains(err.Error(), "three") {
		t.Errorf("attach beside an exclusive one: %v", err)
	}
	readText(t, a.open(t, name, attach.Options{ReadOnly: true}), "three")
	if err := dialNBD(t, a.primary, name).WriteAt(t.Context(), []byte("plain"), 0, true); err != nil {
		t.Errorf("a plain client: %v", err)
	}
}

// What replaces data is refused for an attachment, also one without a connection.
func (a attached) testBusy(t *testing.T, name string) {
	c, ctx := client(t, a.gateway), t.Context()
	size := a.describe(t, name).SizeBytes
	if _, err := c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{name}}); err != nil {
		t.Fatal(err)
	}
	destroy := func() []error {
		_, restore := c.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: name + "@last"})
		_, shrink := c.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: name, SizeBytes: size / 2, Shrink: true})
		_, overwrite := c.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: name, InPlace: true})
		return []error{restore, shrink, overwrite}
	}
	request := &atollv1.AttachVolumeRequest{Name: name, Id: atoll.UUID{1}.String(), Host: "one"}
	if _, err := c.Volumes.AttachVolume(ctx, request); err != nil {
		t.Fatal(err)
	}
	_, removed := c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: name, Now: true})
	for _, err := range append(destroy(), removed) {
		want(t, err, atoll.ErrBusy)
	}
	if r, err := c.Volumes.FenceVolume(ctx, &atollv1.FenceVolumeRequest{Name: name}); err != nil || len(r.Fenced) != 1 {
		t.Fatalf("fence: %v, %v", r, err)
	}
	_, err := clienttest.DialAttachment(t, a.gateway, name, nbd.Attachment{ID: atoll.UUID{1}, Recorded: true})
	want(t, err, nbd.ErrDetached)
	if err := errors.Join(destroy()...); err != nil {
		t.Error(err)
	}
	_, err = c.Volumes.AttachVolume(ctx, request) // during the import
	want(t, err, atoll.ErrBusy)
}

// After a crash a machine attaches again without force.
func (a attached) testSlot(t *testing.T, name string) {
	dead := &atollv1.AttachVolumeRequest{Name: name, Id: atoll.UUID{1}.String(), Host: "one", Slot: "a", Exclusive: true}
	if _, err := client(t, a.gateway).Volumes.AttachVolume(t.Context(), dead); err != nil {
		t.Fatal(err)
	}
	for _, o := range []attach.Options{{Host: "one", Slot: "b"}, {Host: "two", Slot: "a"}} {
		_, err := a.try(t, name, o)
		want(t, err, atoll.ErrBusy)
	}
	v := a.open(t, name, attach.Options{Host: "one", Slot: "a", Exclusive: true})
	if list := a.describe(t, name).Attachments; len(list) != 1 || list[0].Id != v.ID() {
		t.Errorf("attachments: %v", list)
	}
}

func (a attached) testReadOnly(t *testing.T, name string) {
	v := a.open(t, name, attach.Options{ReadOnly: true})
	want(t, v.WriteAt(t.Context(), []byte("no"), 0), atoll.ErrReadOnly)
	if list := a.describe(t, name).Attachments; len(list) != 0 {
		t.Errorf("attachments: %v", list)
	}
}

func (a attached) testResize(t *testing.T, name string) {
	v := a.open(t, name, attach.Options{Host: "one"})
	size := 2 * v.Size()
	if _, err := client(t, a.gateway).Volumes.ResizeVolume(t.Context(), &atollv1.ResizeVolumeRequest{Name: name, SizeBytes: size}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "an idle device has the new size", func() bool { return v.Size() == size })
	if err := v.WriteAt(t.Context(), []byte("end"), size-3); err != nil {
		t.Error(err)
	}
}

func (a attached) testRefusals(t *testing.T, name string) {
	c, id := client(t, a.gateway), atoll.UUID{1}.String()
	for _, r := range []*atollv1.AttachVolumeRequest{
		{Host: "one"}, {Id: "x", Host: "one"}, {Id: id}, {Id: id, Host: "a\nb"}, {Id: id, Host: "one", Slot: strings.Repeat("s", 129)},
	} {
		r.Name = name
		_, err := c.Volumes.AttachVolume(t.Context(), r)
		want(t, err, atoll.ErrInvalid)
	}
	// A device does not get a new volume of the same name.
	old := catalogRecord(t, a.gateway, name).ID
	if _, err := c.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: name}); err != nil {
		t.Fatal(err)
	}
	create(t, a.gateway, name, "volatile")
	_, err := clienttest.DialAttachment(t, a.gateway, name, nbd.Attachment{Volume: old, ID: atoll.UUID{1}})
	want(t, err, atoll.ErrNotExist)
}

func catalogRecord(t *testing.T, s *Server, name string) catalog.Medium {
	t.Helper()
	rec, err := s.cat.MediumByName(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return rec
}
