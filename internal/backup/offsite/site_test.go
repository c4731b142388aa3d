package offsite_test

import (
	"crypto/sha256"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

// site is a cluster of one server with the store "vault".
type site struct {
	*server.Server
	t      *testing.T
	api    *api.Client
	cat    *catalog.Catalog
	store  string
	ok     func(any, error)
	random *rand.ChaCha8
}

func newSite(t *testing.T, store string, flags ...string) *site {
	s := &site{t: t, store: store, ok: clienttest.Succeeds(t), random: rand.NewChaCha8([32]byte{})}
	s.Server = servertest.New(t, append(flags, "--redis=127.0.0.1:0")...)
	s.api, s.cat = clienttest.API(t, s), s.Env().Catalog
	s.ok(s.api.Remotes.AddRemote(t.Context(), &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: store, Unencrypted: true}}))
	return s
}

func (s *site) create(name string, size int) {
	s.ok(s.Control().Volumes.CreateVolume(s.t.Context(), &atollv1.CreateVolumeRequest{Name: name, SizeBytes: int64(size), Replicas: 1}))
}

func (s *site) clone(source string, names ...string) {
	for _, name := range names {
		s.ok(s.api.Versions.CloneVersion(s.t.Context(), &atollv1.CloneVersionRequest{Source: source, Name: name}))
	}
}

func (s *site) purge(name string) {
	s.ok(s.Control().Volumes.DeleteVolume(s.t.Context(), &atollv1.DeleteVolumeRequest{Name: name, Now: true}))
}

// noise returns new, incompressible bytes.
func (s *site) noise(n int) []byte {
	p := make([]byte, n)
	s.ok(s.random.Read(p))
	return p
}

func (s *site) write(name string, off int64, n int) {
	dev := clienttest.OpenVolume(s.t, s, name)
	defer clienttest.Release(s, dev)
	s.ok(nil, dev.Write(s.t.Context(), nil, s.noise(n), off, true))
}

func (s *site) record(name string) catalog.Medium {
	rec, err := s.cat.MediumByName(s.t.Context(), name)
	s.ok(nil, err)
	return rec
}

func (s *site) sum(name string) [sha256.Size]byte {
	dev, p := clienttest.OpenVolume(s.t, s, name), make([]byte, s.record(name).Size)
	defer clienttest.Release(s, dev)
	s.ok(nil, dev.Read(s.t.Context(), p, 0))
	return sha256.Sum256(p)
}

// await returns the notes and the errors of tasks once they have ended, and the bytes that they have transferred.
func (s *site) await(started *atollv1.RemoteTasks, err error) (notes, failures string, bytes int64) {
	s.t.Helper()
	s.ok(nil, err)
	for _, task := range started.Tasks {
		clienttest.Eventually(s.t, task.What, func() bool { return !s.cat.State().RemoteJob(task.Id).Active() })
		j := s.cat.State().RemoteJob(task.Id)
		notes, failures, bytes = notes+strings.Join(j.Notes, "; "), failures+j.Error, bytes+j.Bytes
	}
	return notes, failures, bytes
}

// finish is await for tasks that must succeed.
func (s *site) finish(started *atollv1.RemoteTasks, err error) (notes string, bytes int64) {
	s.t.Helper()
	notes, failures, bytes := s.await(started, err)
	if failures != "" || started.Omitted > 0 {
		s.t.Fatal(failures, notes, started.Notes)
	}
	return notes, bytes
}

func (s *site) copy(names ...string) {
	s.t.Helper()
	s.finish(s.api.Remotes.CopyToRemote(s.t.Context(), &atollv1.CopyToRemoteRequest{Remote: "vault", Media: names}))
}

// restore starts to restore the named media, or all live ones.
func (s *site) restore(rate int64, names ...string) (*atollv1.RemoteTasks, error) {
	return s.api.Remotes.RestoreFromRemote(s.t.Context(), &atollv1.RestoreFromRemoteRequest{Remote: "vault", Copies: names, Live: len(names) == 0, Rate: rate})
}

// packs returns the paths of the store's packs, and their total size.
func (s *site) packs() (paths []string, bytes int64) {
	paths, err := filepath.Glob(filepath.Join(s.store, "packs/*/*/*/*"))
	s.ok(nil, err)
	for _, path := range paths {
		info, err := os.Stat(path)
		s.ok(nil, err)
		bytes += info.Size()
	}
	return paths, bytes
}

// wantVolumes checks that the site has just these volumes of another, each with that many ancestors.
func (s *site) wantVolumes(from *site, ancestors map[string]int) {
	s.t.Helper()
	for name, want := range ancestors {
		got, same := len(s.record(name).Ancestors), s.sum(name) == from.sum(name)
		if got != want || !same {
			s.t.Errorf("%s has %d ancestors, want %d; its data are right: %v", name, got, want, same)
		}
		clienttest.CheckMedia(s.t, s, name)
	}
	s.ok(nil, s.cat.EachMedium(s.t.Context(), "", func(rec catalog.Medium) {
		_, wanted := ancestors[rec.Name]
		if !wanted {
			s.t.Errorf("%s is there too", rec.Name)
		}
	}))
}
