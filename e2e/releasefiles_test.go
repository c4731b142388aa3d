package e2e_test

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// What each release stored opens whole: its data directory as SIGKILL left it, and its remotes. The files come from
// an archive that recordRelease made, so the test needs neither the release's program nor the history.
func TestReleasedFiles(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	for _, commit := range releases(t) {
		t.Run(commit[:7], func(t *testing.T) {
			t.Parallel()
			tiertest.OwnCluster(t)
			if *recordArchives {
				recordRelease(t, commit)
			}
			testReleasedFiles(t, commit)
		})
	}
}

func testReleasedFiles(t *testing.T, commit string) {
	level := levelOf(t, commit)
	s := newArchiveServer(t, level, "another")
	index := s.unpack(commit)
	if len(index.Remotes) > 0 {
		restoreInNewCluster(t, s.dir, index.Remotes)
	}

	s.start()
	s.finishPending()
	s.verify("after the upgrade")
	s.verifyAccess(index)

	s.finalizeFrom(level)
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

// unpack gives a server that has not started yet the files of a release, and takes over what its media must hold.
func (s *stored) unpack(commit string) (index archiveIndex) {
	s.t.Helper()
	archive, err := os.Open(archiveOf(commit))
	if err != nil {
		s.t.Fatalf("%v; run scripts/record-release.sh %s", err, commit[:7])
	}
	defer archive.Close()
	unpackArchive(s.t, archive, s.dir)
	text, err := os.ReadFile(filepath.Join(s.dir, archiveIndexFile))
	must(s.t, err)
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields() // A renamed field would otherwise go unchecked.
	must(s.t, decoder.Decode(&index))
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
		if r := s.try("rm", index.Locked); !strings.Contains(r.err, "is locked") {
			s.t.Errorf("deleting %s: exit code %d: %s", index.Locked, r.code, r.err)
		}
	}
	if index.Objects != nil {
		c := s.buckets.client(s.buckets.Full)
		index.Objects.verifyLocks(s.server, c)
		index.Objects.verifyContents(s.t, c)
	}
	if index.Granted != "" {
		env := environ(s.dir, "ATOLL_PASSWORD="+alicePassword)
		if r := command(s.t, env, "", s.program, "volume", "info", index.Granted, "--user", "alice", "--server", s.api()); r.code != 0 {
			s.t.Errorf("alice's grant for %s: exit code %d: %s", index.Granted, r.code, r.err)
		}
	}
}

// restoreInNewCluster restores the remotes of the archive that is unpacked in dir, and leaves them as they are.
func restoreInNewCluster(t *testing.T, dir string, remotes map[string]storedRemote) {
	s := newArchiveServer(t, 0, "new")
	must(t, os.CopyFS(filepath.Join(s.dir, "remotes"), os.DirFS(filepath.Join(dir, "remotes"))))
	s.start()
	defer s.stop()
	for _, name := range slices.Sorted(maps.Keys(remotes)) {
		s.atoll(append([]string{"remote", "add", name, serverDir + "remotes/" + name, "--existing"}, remotes[name].Flags...)...)
		s.atoll("remote", "restore", name, "--all")
		s.mediaContents = remotes[name].Newest
		s.verifyContents("restored from the remote " + name)
	}
}
