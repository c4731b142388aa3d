package e2e_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

var recordArchives = flag.Bool("record", false, "with -run TestReleasedFiles/COMMIT, first record that release's archive")

// These are the entries of an archive, besides the data directory and the remotes.
const (
	archiveIndexFile = "expected.json"
	clusterKeyFile   = "cluster.key"
	remoteKeyFile    = "remotes/encrypted.key"
)

// archiveIndex says what an archive holds. Archives are kept as they were recorded, so keep the fields' names,
// and let the zero value of a new field mean that there is nothing to check.
type archiveIndex struct {
	Media     mediaContents
	Buckets   *bucketContents
	Encrypted []string                // These media are encrypted with the key in clusterKeyFile.
	Granted   string                  // Alice may read this volume of root.
	Locked    string                  // This version is locked.
	Objects   *lockedObjects          // The full key of Buckets reaches these versions.
	Remotes   map[string]storedRemote // The key is the remote's name.
}

// storedRemote is a remote in the directory remotes/NAME.
type storedRemote struct {
	Flags  []string      // "atoll remote add" needs these.
	Newest mediaContents // The newest copies hold this.
}

// newArchiveServer describes a server that keeps an archive small and its test quick.
func newArchiveServer(t *testing.T, level int, host string) *stored {
	w := workload{generate: numberedBlocks, unit: 256 << 10, codedUnits: 8, inProcess: true}
	s := newStored(t, level, w, "--spare", "0", "--host", host)
	s.env = append(s.env, "GOMAXPROCS=1", "GOGC=400") // These save the short-lived processes much processor time.
	return s
}

func archiveOf(commit string) string { return "testdata/released/" + commit[:7] + ".tar.zst" }

// numberedBlocks returns data that compress well. Each block begins and ends with the seed and its own number.
func numberedBlocks(seed byte, n int) []byte {
	p := bytes.Repeat([]byte{'a' + seed%26}, n+blockSize)
	for off := 0; off < n; off += blockSize {
		label := fmt.Sprintf("%03d:%05d", seed, off/blockSize)
		copy(p[off:], label)
		copy(p[off+blockSize-len(label):], label)
	}
	return p[:n]
}

// recordRelease lets a release store all that its format level allows, kills it, and packs what it has left.
func recordRelease(t *testing.T, commit string) {
	level := levelOf(t, commit)
	s := newArchiveServer(t, level, "recorded")
	s.program = programOf(t, commit)
	roots := []string{filepath.Base(s.data), "remotes", archiveIndexFile}
	var index archiveIndex
	s.start()
	s.fill()
	if level >= catalog.LevelGrants {
		index.Granted = "disk-clone"
		s.atoll("grant", index.Granted, "alice", "read")
	}
	if level >= catalog.LevelLockedVersions {
		index.Locked = "locked@gold"
		s.create("locked", "1M")
		s.atoll("snapshot", index.Locked)
		s.atoll("protect", index.Locked, "--until", "99y")
	}
	if level >= catalog.LevelObjectVersions {
		index.Objects = fillLockedBucket(t, s.buckets.client(s.buckets.Full))
	}
	if level >= catalog.LevelEncryption {
		index.Encrypted, roots = s.fillEncrypted(), append(roots, clusterKeyFile)
	}
	if level >= catalog.LevelCompression {
		s.fillCompressed()
	}
	if level >= catalog.LevelRemotes {
		index.Remotes = s.fillRemotes(index.Encrypted)
	}

	s.change(1)
	s.writeKeys("RPUSH tail:list a b\nHSET tail:hash f v\nSADD tail:set m\nZADD tail:zset 2.5 m\nXADD tail:stream 2-2 f v", "2 1 1 1 2-2")
	s.Replies["LRANGE tail:list 0 -1\nHGETALL tail:hash\nSMEMBERS tail:set\nZSCORE tail:zset m\nXRANGE tail:stream - +"] = "a b f v m 2.5 2-2 f v"
	if len(index.Encrypted) > 0 {
		s.changeEncrypted(1)
	}
	s.kill()

	index.Media = s.mediaContents
	if s.buckets != nil {
		index.Buckets = &s.buckets.bucketContents
	}
	text, err := json.MarshalIndent(index, "", "\t")
	must(t, err)
	must(t, os.WriteFile(filepath.Join(s.dir, archiveIndexFile), text, 0o600))
	packArchive(t, archiveOf(commit), s.dir, roots...)
}

// fillEncrypted restarts the server with a cluster key, and returns an encrypted medium of each kind.
// They are small, because they do not compress.
func (s *stored) fillEncrypted() []string {
	key := filepath.Join(s.dir, clusterKeyFile)
	run(s.t, s.program, "encryption", "keygen", key)
	s.stop()
	s.args = append(s.args, "--key-file", key)
	s.start()
	eventually(s.t, "encryption is on", func() bool { return strings.HasPrefix(s.try("encryption", "status").out, "encryption on") })
	s.create("secret-disk", "1M")
	s.atoll("fs", "create", "secret-files")
	s.atoll("db", "create", "secret-db")
	s.changeEncrypted(0)
	return []string{"secret-disk", "secret-files", "secret-db"}
}

// fillCompressed stores a compressed volume. It follows fillEncrypted, so the volume is encrypted too.
func (s *stored) fillCompressed() {
	s.create("compressed", "2M", "--compress")
	s.writeVolume("compressed", 0, s.generate(70, 2<<20))
	s.awaitCompression("compressed", 1<<20)
}

// changeEncrypted is change for the media of fillEncrypted.
func (s *stored) changeEncrypted(round byte) {
	text := fmt.Sprint("round", round)
	s.writeVolume("secret-disk", int(round)*blockSize, s.generate(50+round, blockSize))
	s.writeFile("secret-files:/"+text, s.generate(60+round, 100))
	s.writeKeys("SELECT secret-db\nSET "+text+" secret", "OK OK")
	s.Replies["SELECT secret-db\nGET "+text] = "OK secret"
}

// fillRemotes copies media twice to a plain remote and to an encrypted one, so that the newest copies are incremental.
// No medium is in both, so one cluster can restore both.
func (s *stored) fillRemotes(encrypted []string) map[string]storedRemote {
	run(s.t, s.program, "remote", "keygen", filepath.Join(s.dir, remoteKeyFile))
	flags := map[string][]string{"plain": {"--unencrypted"}, "encrypted": {"--key-file", serverDir + remoteKeyFile}}
	media := map[string][]string{
		"plain":     {"disk", "disk-clone", "files", "db0"},
		"encrypted": slices.Concat([]string{"files-clone"}, encrypted),
	}
	if s.buckets != nil {
		media["plain"] = append(media["plain"], storedBucket)
	}
	copyAll := func() {
		for name := range flags {
			s.atoll(append([]string{"remote", "copy", name}, media[name]...)...)
		}
	}
	for name := range flags {
		s.atoll(append([]string{"remote", "add", name, serverDir + "remotes/" + name}, flags[name]...)...)
	}
	copyAll()
	s.change(0)
	s.changeEncrypted(3)
	copyAll()
	remotes := map[string]storedRemote{}
	for name := range flags {
		remotes[name] = storedRemote{Flags: flags[name], Newest: s.contentsOf(media[name])}
	}
	return remotes
}

// contentsOf returns what the given media hold now. A bucket's objects count as files.
func (s *stored) contentsOf(media []string) mediaContents {
	c := newMediaContents()
	for name, sum := range s.Volumes {
		if slices.Contains(media, name) {
			c.Volumes[name] = sum
		}
	}
	for path, sum := range s.Files {
		if name, _, _ := strings.Cut(path, ":"); slices.Contains(media, name) {
			c.Files[path] = sum
		}
	}
	if slices.Contains(media, storedBucket) {
		for key, sum := range s.buckets.Objects {
			c.Files[storedBucket+":/"+key] = sum
		}
	}
	for lines, reply := range s.Replies {
		name := "db0"
		if words := strings.Fields(lines); words[0] == "SELECT" {
			name = words[1]
		}
		if slices.Contains(media, name) {
			c.Replies[lines] = reply
		}
	}
	return c
}
