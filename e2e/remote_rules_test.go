package e2e_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// awaitGroup waits until the newest copies of some media are of one instant, that of the first is newer
// than a version, and no task runs. It returns that copy's version.
func (s *server) awaitGroup(after int, names ...string) int {
	s.t.Helper()
	type listed struct {
		CurrentName, Group string
		Version            int
		MediumDeleted      bool
	}
	newest := map[string]listed{}
	eventually(s.t, fmt.Sprint("a group of ", names), func() bool {
		var out struct{ Copies []listed }
		s.ask(&out, "remote", "copies", "vault")
		for _, c := range out.Copies {
			if !c.MediumDeleted {
				newest[c.CurrentName] = c
			}
		}
		first := newest[names[0]]
		torn := slices.ContainsFunc(names, func(name string) bool { return newest[name].Group != first.Group })
		return first.Version > after && first.Group != "" && !torn && !strings.Contains(s.atoll("task", "ls"), "vault")
	})
	return newest[names[0]].Version
}

// writeAhead writes a rising counter to pg/wal and then to pg/data, until stop is called.
func (s *site) writeAhead() (stop func()) {
	wal, _, closeWAL := s.open("pg/wal")
	data, _, closeData := s.open("pg/data")
	ctx, cancel := context.WithCancel(s.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		page := make([]byte, blockSize)
		for n := uint64(1); ctx.Err() == nil; n++ {
			binary.BigEndian.PutUint64(page, n)
			_, err := wal.WriteAt(page, 0)
			if err == nil {
				_, err = data.WriteAt(page, 0)
			}
			if err != nil {
				s.t.Error(err)
				return
			}
		}
	})
	return sync.OnceFunc(func() { cancel(); wg.Wait(); closeWAL(); closeData() })
}

func (s *site) counter(name string) uint64 {
	v, _, done := s.open(name)
	defer done()
	page := make([]byte, blockSize)
	_, err := v.ReadAt(page, 0)
	s.check(err)
	return binary.BigEndian.Uint64(page)
}

// A rule copies the media of two primaries at one instant, follows names, and is restored as a group.
func TestRemoteRules(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	s, store, keep := newSite(t), tempDir(t), longRule(0)
	gateway := (&cluster{t: t, all: []*server{s.server}}).join("gateway")
	for _, name := range []string{"pg/data", "pg/wal", "pgx"} {
		s.create(name, "1M")
	}
	if strings.Contains(s.atoll("status"), "not protected") {
		t.Error("status names media before a remote exists")
	}
	s.atoll("remote", "add", "vault", store, "--unencrypted")
	s.mentions("not protected: pg/data, pg/wal, pgx;", "status")
	stop := s.writeAhead()
	defer stop()
	s.atoll("move", "pg/wal", "--to", s.api())
	s.atoll("move", "pg/data", "--to", gateway.api())

	t.Log("the first copies of a remote schedule are a group")
	for _, name := range []string{"pg/data", "pg/wal"} {
		s.atoll("schedule", name, keep)
	}
	eventually(t, "the scheduled versions", func() bool { return s.versionNumbers("pg/data") != "" && s.versionNumbers("pg/wal") != "" })
	s.atoll("remote", "schedule", "vault", "pg/data", "pg/wal")
	version := s.awaitGroup(0, "pg/data", "pg/wal")

	t.Log("a rule takes over")
	s.mentions("replaces", "remote", "rule", "set", "pg", "vault", "pg/", "--keep", keep)
	s.mentions("not protected: pgx;", "status")
	s.server.refuses(4, "same media", "remote", "rule", "set", "other", "vault", "pg", "--keep", keep)
	s.server.refuses(2, "known period", "remote", "rule", "set", "other", "vault", "--all", "--keep", "often=1")
	s.server.refuses(2, `rule "pg"`, "remote", "schedule", "vault", "pg/data")
	s.server.refuses(6, `rule "pg"`, "remote", "rm", "vault")
	version = s.awaitGroup(version, "pg/data", "pg/wal")
	for range 2 {
		s.atoll("remote", "rule", "run", "pg")
		version = s.awaitGroup(version, "pg/data", "pg/wal")
	}
	// "remote schedule" takes its media one by one, so the leader may have copied a scheduled version before the group.
	copies := slices.DeleteFunc(s.copies("vault"), func(c copyJSON) bool { return c.Version == 1 })
	if len(copies) != 6 {
		t.Errorf("want the schedule's group, and the rule's first and last: %+v", copies)
	}
	stop()

	t.Log("a newer copy of one medium does not tear the restore")
	s.writeVolume("pg/data", 0, markedData(1, blockSize))
	version = max(version, s.remoteTask("copy", "vault", "pg/data").Remote.Version)
	fresh := newSite(t)
	fresh.atoll("remote", "add", "vault", store, "--unencrypted", "--read-only")
	fresh.atoll("remote", "restore", "vault", "pg/data", "pg/wal")
	if data, wal := fresh.counter("pg/data"), fresh.counter("pg/wal"); data == 0 || wal != data && wal != data+1 {
		t.Errorf("restored data at %d, and the log at %d", data, wal)
	}

	t.Log("media that come later or take a name are covered")
	s.atoll("remote", "rule", "pause", "pg")
	s.mentions("not protected: pg/data", "remote", "rule", "ls")
	s.server.refuses(2, "paused", "remote", "rule", "run", "pg")
	s.atoll("mv", "pgx", "pg/wal", "--replace")
	s.atoll("fs", "create", "pg/conf")
	s.atoll("remote", "rule", "resume", "pg")
	s.awaitGroup(version, "pg/data", "pg/wal", "pg/conf")
	s.atoll("remote", "rule", "rm", "pg")
	s.atoll("remote", "rm", "vault")
}

// A follower is copied by command and by rule, and incrementally although its mirror has moved on.
func TestRemoteCopiesFollower(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	east, west := newSite(t), newSite(t)
	east.create("disk", "4M")
	east.writeVolume("disk", 0, markedData(1, 4<<20))
	west.atoll("remote", "add", "east", "atoll://"+east.link.addr, "--credentials-file", filepath.Join(east.data, "credential"))
	west.atoll("remote", "add", "vault", tempDir(t), "--unencrypted")
	west.atoll("mirror", "create", "shop", "east", "disk", "--interval", "1h")
	west.atoll("mirror", "sync", "shop")
	west.atoll("remote", "copy", "vault", "disk")
	for seed := range byte(3) {
		east.writeVolume("disk", 0, markedData(2+seed, blockSize))
		west.atoll("mirror", "sync", "shop")
	}
	west.atoll("remote", "rule", "set", "all", "vault", "--all", "--keep", longRule(0))
	eventually(t, "the rule's copy", func() bool { return len(west.copies("vault", "disk")) == 2 })
	if c := west.copies("vault", "disk")[1]; c.SentBytes > 1<<20 {
		t.Errorf("the second copy is not incremental: %+v", c)
	}
	west.atoll("remote", "restore", "vault", "disk", "--as", "back")
	if got, want := west.volumeSum("back"), east.volumeSum("disk"); got != want {
		t.Errorf("restored %s, want %s", got, want)
	}
	west.writeVolume("back", 0, markedData(9, blockSize))
}
