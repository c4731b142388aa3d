package e2e_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// What each release stored opens whole: its data directory as SIGKILL left it, and its remotes. The files come from
// an archive that recordRelease made, so the test needs neither the release's program nor the history.
func TestReleasedFiles(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	lastRelease(t)
	for _, r := range releases {
		t.Run(r.commit, func(t *testing.T) {
			t.Parallel()
			if program := recorder(r.archive()); program != "" {
				t.Run("record", func(t *testing.T) { recordRelease(t, r, program) })
			}
			testReleasedFiles(t, r)
		})
	}
}

func testReleasedFiles(t *testing.T, r release) {
	s := newArchiveServer(t, r.level, "another")
	index := s.unpack(r)
	if len(index.Remotes) > 0 {
		restoreInNewCluster(t, s.dir, index)
	}

	var provider *provider
	if index.SignOn != nil {
		provider = startProvider(t, index.SignOn.Issuer)
	}
	backups := s.backups()
	s.start()
	s.wantMigrated(r, backups)
	s.finishPending()
	s.verify("after the upgrade")
	s.verifyAccess(index)
	s.verifySettings(index)
	if index.SignOn != nil {
		s.verifySignOn(index.SignOn, provider)
	}

	s.finalizeFrom(max(r.level, catalog.MinLevel))
	s.expireField()
	s.change(2)
	if len(index.Encrypted) > 0 {
		s.changeEncrypted(2)
	}
	for name, remote := range index.Remotes {
		// These copies build on the release's.
		s.atoll(slices.AppendSeq([]string{"remote", "copy", name}, maps.Keys(remote.Newest.Volumes))...)
		s.atoll("remote", "verify", name, "--read")
	}
	s.kill()
	s.start()
	const when = "after finalizing, writes and a crash"
	s.verifyContents(when)
	if s.buckets != nil {
		s.buckets.verify(when)
	}
	s.atoll("verify")
}

// backups returns the paths of the server's automatic backups.
func (s *server) backups() []string {
	paths, err := filepath.Glob(filepath.Join(s.data, "backups", "*.meta"))
	must(s.t, err)
	return paths
}

// wantMigrated checks that the first start on a release's files has added a backup to those before, if it had to migrate.
func (s *server) wantMigrated(r release, before []string) {
	s.t.Helper()
	var status struct{ FormatLevel int }
	s.ask(&status, "status")
	if want := max(r.level, catalog.MinLevel); status.FormatLevel != want {
		s.t.Errorf("the format level is %d, want %d", status.FormatLevel, want)
	}
	if r.level >= catalog.MinLevel {
		return
	}
	added := slices.DeleteFunc(s.backups(), func(path string) bool { return slices.Contains(before, path) })
	if len(added) == 0 {
		s.t.Fatal("the migration has saved no backup")
	}
	migrateRestored(s.t, added[0], r)
}

// unpack gives a server that has not started yet the files of a release, and takes over what its media must hold.
func (s *stored) unpack(r release) (index archiveIndex) {
	s.t.Helper()
	unpackArchive(s.t, r.archive(), s.dir, &index)
	s.mediaContents = index.Media
	if s.buckets != nil {
		s.buckets.bucketContents = *index.Buckets
	}
	if len(index.Encrypted) > 0 {
		s.args = append(s.args, "--key-file", filepath.Join(s.dir, clusterKeyFile))
	}
	return index
}

// verifyAccess checks that the encrypted media still are encrypted, and that the locks and the grant hold.
func (s *stored) verifyAccess(index archiveIndex) {
	s.t.Helper()
	if len(index.Encrypted) > 0 {
		plaintext := s.atoll("encryption", "status")
		if !strings.HasPrefix(plaintext, "encryption on") {
			s.t.Errorf("encryption is not on: %s", plaintext)
		}
		for _, name := range index.Encrypted {
			if strings.Contains(plaintext, name) {
				s.t.Errorf("%s holds plaintext: %s", name, plaintext)
			}
		}
	}
	if index.Locked != "" {
		s.verifyLocks(index)
	}
	if index.Granted != "" {
		env := environ(s.dir, "ATOLL_PASSWORD="+alicePassword)
		if r := command(s.t, env, "", s.program, "volume", "info", index.Granted, "--user", "alice", "--server", s.api()); r.code != 0 {
			s.t.Errorf("alice's grant for %s: exit code %d: %s", index.Granted, r.code, r.err)
		}
	}
}

// verifyLocks checks that the locked version and the locked objects are there, and cannot be deleted.
func (s *stored) verifyLocks(index archiveIndex) {
	s.t.Helper()
	if r := s.try("rm", index.Locked); !strings.Contains(r.err, "is locked") {
		s.t.Errorf("deleting %s: exit code %d: %s", index.Locked, r.code, r.err)
	}
	if sha256Of(s.readVolume(index.Locked)) != index.Media.Volumes[index.Locked] {
		s.t.Errorf("%s differs", index.Locked)
	}
	c := s.buckets.client(index.Buckets.Full)
	index.Objects.verifyLocks(s.server, c)
	index.Objects.verifyContents(s.t, c)
}

// verifySettings checks the cluster's settings, and that the compressed media still are compressed.
func (s *stored) verifySettings(index archiveIndex) {
	s.t.Helper()
	for _, value := range index.Settings {
		s.mentions(value, "config", "show")
	}
	for _, name := range index.Compressed {
		if m := s.encodingOf(name); m.Compression.SavedBytes == 0 || (m.Redundancy == "ec=2+1") != (name == compressedCoded) {
			s.t.Errorf("%s is stored as %+v", name, m)
		}
	}
}

// restoreInNewCluster restores the remotes of the archive that is unpacked in dir, and leaves them as they are.
func restoreInNewCluster(t *testing.T, dir string, index archiveIndex) {
	s := newArchiveServer(t, catalog.Level, "new")
	must(t, os.CopyFS(filepath.Join(s.dir, "remotes"), os.DirFS(filepath.Join(dir, "remotes"))))
	s.start()
	defer s.stop()
	for _, name := range slices.Sorted(maps.Keys(index.Remotes)) {
		remote := index.Remotes[name]
		s.atoll(append([]string{"remote", "add", name, serverDir + "remotes/" + name, "--existing"}, remote.Flags...)...)
		s.atoll("remote", "restore", name, "--all")
		s.atoll("cluster", "resume", "--yes")
		s.mediaContents = remote.Newest
		s.verifyContents("restored from the remote " + name)
		if remote.Locks {
			s.verifyLocks(index)
			s.verifySignOnAccounts()
			for _, name := range index.Compressed {
				if !s.encodingOf(name).Compress {
					t.Errorf("%s is restored without compression", name)
				}
			}
		}
	}
}
