package mirror_test

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The volume "disk" has slots of chunk bytes. Tests fill a slot with one letter.
const (
	chunk = 256 << 10
	slots = 8
)

// site is a cluster of one server. Mirrors use the kernel's network, so these tests run in real time.
type site struct {
	*server.Server
	t   *testing.T
	api *api.Client
	ok  func(any, error)
}

func newSite(t *testing.T) *site {
	s := servertest.New(t, "--disk", clienttest.Dir(t), "--redis", "127.0.0.1:0")
	return &site{Server: s, t: t, api: clienttest.API(t, s), ok: clienttest.Succeeds(t)}
}

// addRemote makes the server other, which is reached at addr, the remote "other".
func (s *site) addRemote(other *site, addr string) {
	s.ok(s.api.Remotes.AddRemote(s.t.Context(), &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{
		Name: "other", Address: "atoll://" + addr, CredentialsFile: filepath.Join(filepath.Dir(other.Socket()), "credential"),
	}}))
}

func (s *site) follow(media ...string) {
	s.ok(s.api.Mirrors.CreateMirror(s.t.Context(), &atollv1.CreateMirrorRequest{Name: "m", Remote: "other", Media: media, Interval: durationpb.New(time.Hour)}))
}

func (s *site) trySync() error {
	return clienttest.ErrorOf(s.api.Mirrors.SyncMirror(s.t.Context(), &atollv1.SyncMirrorRequest{Name: "m"}))
}

// synced syncs, and reports whether all has arrived.
func (s *site) synced() bool {
	m, err := s.api.Mirrors.SyncMirror(s.t.Context(), &atollv1.SyncMirrorRequest{Name: "m"})
	return err == nil && m.Error == ""
}

// reports syncs, and returns true if that succeeds and the mirror's error has a text.
func (s *site) reports(text string) bool {
	m, err := s.api.Mirrors.SyncMirror(s.t.Context(), &atollv1.SyncMirrorRequest{Name: "m"})
	return err == nil && strings.Contains(m.Error, text)
}

func (s *site) sync() {
	s.t.Helper()
	clienttest.NoError(s.t, s.trySync())
}

// syncUntilLeft syncs until at most n versions are left. A reader's pin ends a moment after the reader.
func (s *site) syncUntilLeft(n int) {
	s.t.Helper()
	clienttest.Eventually(s.t, "versions are deleted", func() bool {
		s.sync()
		return len(s.versions("disk", false)) <= n
	})
}

func (s *site) demote() {
	s.t.Helper()
	s.ok(s.api.Mirrors.DemoteMirror(s.t.Context(), &atollv1.DemoteMirrorRequest{Name: "m"}))
}

func (s *site) promote(force bool) {
	s.t.Helper()
	s.ok(s.api.Mirrors.PromoteMirror(s.t.Context(), &atollv1.PromoteMirrorRequest{Name: "m", Force: force}))
}

// write fills the slots of "disk" for which text has a letter, and leaves the others.
func (s *site) write(text string) {
	s.t.Helper()
	dev := clienttest.OpenVolume(s.t, s, "disk")
	defer clienttest.Release(s, dev)
	for i, letter := range []byte(text) {
		if letter != '.' {
			clienttest.Put(s.t, dev, int64(i)*chunk, chunk, letter)
		}
	}
}

// read returns the letters in the slots of a volume or version, with "?" for a slot that is mixed.
func (s *site) read(name string) string {
	s.t.Helper()
	dev := clienttest.OpenVolume(s.t, s, name)
	defer clienttest.Release(s, dev)
	text, p := "", make([]byte, chunk)
	for i := range int64(slots) {
		clienttest.NoError(s.t, dev.Read(s.t.Context(), p, i*chunk))
		switch {
		case bytes.Count(p, p[:1]) != chunk:
			text += "?"
		case p[0] == 0:
			text += "."
		default:
			text += string(p[:1])
		}
	}
	return strings.TrimRight(text, ".")
}

// snapshot writes text and takes a version, whose full name it returns.
func (s *site) snapshot(name, text string) string {
	s.t.Helper()
	s.write(text)
	return fmt.Sprint("disk@", clienttest.CreateVersion(s.t, s.api, name, "disk")[0].Number)
}

func (s *site) protect(version string, protected bool) {
	s.t.Helper()
	s.ok(s.api.Versions.UpdateVersion(s.t.Context(), &atollv1.UpdateVersionRequest{Name: version, Protected: &protected}))
}

func (s *site) rename(version, name string) {
	s.t.Helper()
	s.ok(s.api.Versions.UpdateVersion(s.t.Context(), &atollv1.UpdateVersionRequest{Name: version, NewName: proto.String(name)}))
}

func (s *site) release(version string) {
	s.t.Helper()
	s.ok(s.api.Versions.ReleaseVersion(s.t.Context(), &atollv1.ReleaseVersionRequest{Name: version}))
}

func (s *site) remove(version string) {
	s.t.Helper()
	s.ok(s.api.Versions.DeleteVersion(s.t.Context(), &atollv1.DeleteVersionRequest{Name: version}))
}

func (s *site) versions(name string, all bool) []*atollv1.Version {
	s.t.Helper()
	list, err := s.api.Versions.ListVersions(s.t.Context(), &atollv1.ListVersionsRequest{Name: name, All: all})
	clienttest.NoError(s.t, err)
	return list.Versions
}

// has checks the contents of "disk", and its versions in order. Each is NAME=CONTENTS, with "!" if it is
// protected and "*" if it is released. Numbers and dates in names are left out.
func (s *site) has(contents, versions string) {
	s.t.Helper()
	var got []string
	for _, v := range s.versions("disk", false) {
		name, _, _ := strings.Cut(v.Name, "-2")
		text := strings.TrimRight(name, "-0123456789") + "=" + s.read(fmt.Sprint("disk@", v.Number))
		if v.Protected {
			text += "!"
		}
		if v.Release {
			text += "*"
		}
		got = append(got, text)
	}
	if now := s.read("disk"); now != contents || !slices.Equal(got, strings.Fields(versions)) {
		s.t.Fatalf("the volume has %q and the versions %q, want %q and %q", now, strings.Join(got, " "), contents, versions)
	}
}

// A follower has the source's marked versions, follows their changes, and keeps them through changes of role.
func TestVersionsFollow(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	east, west := newSite(t), newSite(t)
	ctx, ok := t.Context(), clienttest.Succeeds(t)
	toEast := newLink(t, east.APIAddr())
	west.addRemote(east, toEast.addr)
	east.addRemote(west, west.APIAddr())
	clienttest.CreateVolume(t, east, "disk", "")
	redis := clienttest.DialRedis(t, east)

	t.Log("the first copy has the versions, and sends only their differences")
	east.snapshot("one", "aaaaaaaa")
	plain := east.snapshot("", "b")
	east.protect(east.snapshot("", ".c"), true)
	east.release(east.snapshot("", "..d"))
	east.write("...e")
	redis.Want("+OK", "SET key old")
	ok(east.api.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"db0"}, Name: "v", Memo: "note", Properties: map[string]string{"mimei.ver": "7"}}))
	redis.Want("+OK", "SET key new")
	west.follow("disk", "db0")
	west.sync()
	west.has("bcdeaaaa", "one=aaaaaaaa =bcaaaaaa! =bcdaaaaa*")
	if sent := toEast.sent.Load(); sent > 22*chunk { // The sync may interrupt one batch of the leader.
		t.Errorf("%d bytes were sent for data of %d", sent, 15*chunk)
	}
	made, copied := east.versions("db0", false)[0], west.versions("db0", false)[0]
	if copied.Memo != "note" || copied.Properties["mimei.ver"] != "7" || !proto.Equal(copied.Time, made.Time) {
		t.Errorf("the copy of %v is %v", made, copied)
	}
	redis = clienttest.DialRedis(t, west)
	redis.Want("+OK", "SELECT db0@v")
	redis.Want("old", "GET key")

	t.Log("names, protection and the release follow, also to a version that is older than the snapshot")
	east.rename("disk@one", "first")
	east.protect("disk@first", true)
	east.protect("disk@3", false)
	east.release(plain)
	west.sync()
	east.snapshot("one", "....f")
	west.sync()
	west.has("bcdefaaa", "first=aaaaaaaa! =bcaaaaaa =bcdaaaaa =baaaaaaa* one=bcdefaaa")

	t.Log("a deletion spares what is protected or cloned in the follower")
	list := west.versions("disk", false)
	kept := fmt.Sprint("disk@", list[1].Number)
	west.protect(kept, true)
	ok(west.api.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: fmt.Sprint("disk@", list[2].Number), Name: "clone"}))
	east.protect("disk@first", false)
	for _, v := range []string{"disk@first", "disk@3", "disk@4"} {
		east.remove(v)
	}
	west.syncUntilLeft(4)
	west.has("bcdefaaa", "=bcaaaaaa! =bcdaaaaa =baaaaaaa* one=bcdefaaa")
	west.protect(kept, false)
	ok(west.api.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "clone", Now: true}))
	west.syncUntilLeft(2)

	t.Log("a switch brings the last versions, and the former source keeps its own and gets no duplicates")
	east.snapshot("", "g")
	east.snapshot("two", ".h")
	east.demote()
	west.promote(false)
	west.has("ghdefaaa", "=baaaaaaa* one=bcdefaaa two=ghdefaaa")
	west.snapshot("three", "i")
	east.sync()
	west.remove("disk@one")
	east.syncUntilLeft(4)
	east.has("ihdefaaa", "=baaaaaaa* =gcdefaaa two=ghdefaaa three=ihdefaaa")

	t.Log("after a split brain, the losing side keeps its own versions")
	east.promote(true)
	east.has("ihdefaaa", "=baaaaaaa* =gcdefaaa two=ghdefaaa three=ihdefaaa")
	east.snapshot("four", "j")
	west.snapshot("four", "k")
	west.demote()
	ok(west.api.Mirrors.ResyncMirror(ctx, &atollv1.ResyncMirrorRequest{Name: "m"}))
	west.has("jhdefaaa", "=baaaaaaa* two=ghdefaaa three=ihdefaaa four-local=khdefaaa diverged=khdefaaa! four=jhdefaaa")
	clienttest.CheckMedia(t, west, "disk", "db0")

	t.Log("a former source keeps a version that the new source has not got back yet")
	west.remove("disk@three")
	east.demote()
	west.promote(false)
	east.sync()
	if !slices.ContainsFunc(east.versions("disk", false), func(v *atollv1.Version) bool { return v.Name == "three" }) {
		t.Error("the last copy of a version was deleted")
	}
}
