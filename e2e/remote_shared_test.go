package e2e_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Two clusters share a store. The cases follow each other.
func TestRemoteSharedStore(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	production, drill, store := startServer(t), startServer(t), filepath.Join(tempDir(t), "store")
	for _, s := range []*server{production, drill} {
		s.atoll("remote", "add", "vault", store, "--unencrypted")
	}
	sharedRenames(production, drill, store)
	sharedNames(production, drill)
	sharedRetention(production, drill, store)
}

func wantSameVolume(s *server, name string, original *server, spec string) {
	s.t.Helper()
	if got, want := s.volumeSum(name), original.volumeSum(spec); got != want {
		s.t.Errorf("%s has %s, want %s as in %s", name, got, want, spec)
	}
}

// Media come back under their last names, and directories with their owners.
func sharedRenames(production, drill *server, store string) {
	production.addUser(plainUser, plainPassword)
	production.atoll("mkdir", "shared")
	for seed, then := range [][]string{{"rm", "boot", "--now", "--yes"}, {"mv", "boot", "shared/own/old"}, nil} {
		production.create("boot", "1M", "--owner", plainUser)
		production.writeVolume("boot", 0, markedData(byte(seed), 4096))
		production.atoll("remote", "copy", "vault", "boot")
		if seed == 0 {
			production.create("shared/own/disk", "1M", "--owner", plainUser)
			production.atoll("remote", "copy", "vault", "shared/own/disk")
		}
		if then != nil {
			production.atoll(then...)
		}
	}
	production.mentions("boot@1", "remote", "copies", "vault", "shared/own/old")
	eventually(drill.t, "the store knows of the rename and the deletion", func() bool {
		out := drill.atoll("remote", "copies", "vault")
		return strings.Contains(out, "(now shared/own/old)") && strings.Contains(out, "(medium deleted)")
	})
	awaitDescription(drill.t, objstore.Config{Address: store}, remote.Options{Plaintext: true}, plainUser)
	drill.create("boot", "1M")
	drill.refuses(4, "left out: boot@1", "remote", "restore", "vault", "--all")
	drill.atoll("rm", "boot", "--now", "--yes")
	drill.atoll("remote", "restore", "vault", "--all")
	for _, name := range []string{"boot", "shared/own/old"} {
		wantSameVolume(drill, name, production, name)
	}
	drill.atoll("remote", "restore", "vault", "boot", "--as", "unrecorded/boot")
	if r := command(drill.t, drill.env, plainPassword+"\n", drill.program, "user", "passwd", plainUser, "--server", drill.socket()); r.code != 0 {
		drill.t.Fatalf("give the restored user a password: %s", r.err)
	}
	user := *drill
	user.env = append(environ(drill.dir), "ATOLL_USER="+plainUser, "ATOLL_PASSWORD="+plainPassword)
	user.refuses(5, "shared", "volume", "create", "shared/new", "1M")
	user.refuses(5, "unrecorded", "volume", "create", "unrecorded/new", "1M")
	user.create("shared/own/new", "1M")
}

// A drill's copy does not take the place of production's.
func sharedNames(production, drill *server) {
	drill.writeVolume("boot", 0, markedData(9, 4096))
	drill.atoll("remote", "copy", "vault", "boot")
	for _, s := range []*server{production, drill} {
		s.atoll("remote", "restore", "vault", "boot", "--as", "again")
		wantSameVolume(s, "again", s, "boot")
	}
	var listed struct{ Copies []struct{ Source string } }
	drill.ask(&listed, "remote", "copies", "vault", "shared/own/disk")
	cluster := listed.Copies[0].Source[:8]
	drill.mentions(cluster+"/", "remote", "copies", "vault")
	drill.atoll("rm", "boot", "--now", "--yes")
	drill.refuses(2, cluster+"/", "remote", "restore", "vault", "boot")
	drill.refuses(2, "--from", "remote", "restore", "vault", "--all")
	drill.atoll("remote", "restore", "vault", "--all", "--from", cluster)
	wantSameVolume(drill, "boot", production, "boot")
}

// Retention spares a copy for as long as either cluster restores it.
func sharedRetention(production, drill *server, store string) {
	t, version := production.t, 0
	production.create("data", "16M")
	production.writeVolume("data", 0, markedData(5, 16<<20))
	production.atoll("schedule", "data", longRule(0))
	copyNext := func(wantCopies int) {
		t.Helper()
		production.atoll("remote", "schedule", "vault", "data", "--keep", awaitNewPeriod(t)+":1", "--yes")
		production.atoll("schedule", "data", longRule(version), "--yes")
		version++
		eventually(t, "a scheduled copy, and the end of its task", func() bool {
			return production.copyState("vault", "data").Version == version && !strings.Contains(production.atoll("task", "ls"), "copy data@")
		})
		if copies := production.copies("vault", "data"); len(copies) != wantCopies {
			t.Fatalf("want %d copies: %+v", wantCopies, copies)
		}
	}
	copyNext(1)
	drill.atoll("remote", "limit", "vault", "64K") // The restores would take four minutes.
	theirs := drill.remoteTask("restore", "vault", "data", "--detach")
	copyNext(2)
	ours := production.remoteTask("restore", "vault", "data", "--as", "slow", "--rate", "64K", "--detach")
	copyNext(3)
	production.atoll("task", "cancel", ours.ID)
	drill.atoll("remote", "limit", "vault", "none")
	drill.awaitTask(theirs.ID)
	wantSameVolume(drill, "data", production, "data@3")
	eventually(t, "the leases are released", func() bool {
		leases, err := filepath.Glob(filepath.Join(store, "leases", "*", "*"))
		return err == nil && len(leases) == 0
	})
	copyNext(1)
}

// This program and the last release restore each other's copies, and its prune leaves labels alone.
func TestRemoteSharedWithRelease(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	released, current, dir := newServer(t), startServer(t), tempDir(t)
	released.program = releasedProgram(t)
	released.start()
	key := filepath.Join(dir, "key")
	current.atoll("remote", "keygen", key)
	for name, s := range map[string]*server{"vm/released": released, "vm/current": current} {
		s.atoll("remote", "add", "vault", filepath.Join(dir, "store"), "--key-file", key)
		s.create(name, "1M")
		s.writeVolume(name, 0, markedData(byte(len(name)), 8192))
		s.atoll("remote", "copy", "vault", name)
	}
	current.atoll("snapshot", "vm/current", "--name", "older")
	current.writeVolume("vm/current", 0, markedData(1, 4096))
	current.atoll("remote", "rule", "set", "nightly", "vault", "vm/current", "--keep", "yearly=1")
	eventually(t, "the rule has copied the named version and its own", func() bool { return current.copyState("vault", "vm/current").Version == 3 })
	current.atoll("mv", "vm/current", "renamed")
	labeled := func() bool {
		labels, _ := filepath.Glob(filepath.Join(dir, "store", "labels", "*", "*"))
		return len(labels) == 1
	}
	eventually(t, "the rename is in the store", labeled)
	if released.atoll("remote", "prune", "vault"); !labeled() {
		t.Error("the label was pruned")
	}
	released.atoll("remote", "restore", "vault", "--all")
	current.atoll("remote", "restore", "vault", "--all")
	wantSameVolume(released, "renamed", current, "renamed")
	wantSameVolume(current, "vm/released", released, "vm/released")

	// The release's prune keeps what only a clone needs.
	current.atoll("clone", "renamed", "clone")
	current.atoll("remote", "copy", "vault", "clone")
	current.atoll("remote", "rule", "rm", "nightly")
	current.atoll("remote", "forget", "vault", "vm/current", "--yes")
	released.atoll("remote", "prune", "vault")
	for _, s := range []*server{released, current} {
		s.atoll("remote", "restore", "vault", "clone", "--as", "again")
		wantSameVolume(s, "again", current, "clone")
	}
}
