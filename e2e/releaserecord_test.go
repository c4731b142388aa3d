package e2e_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// recordVariable names a program. With it, the tests of stored data first let that program record each missing archive.
const recordVariable = "ATOLL_RECORD"

// recorder returns the program that is to record an archive, or "" if there is nothing to record.
func recorder(archive string) string {
	if _, err := os.Stat(archive); err == nil {
		return ""
	}
	return os.Getenv(recordVariable)
}

// These are the entries of an archive, besides the data directory and the remotes.
const (
	clusterKeyFile = "cluster.key"
	remoteKeyFile  = "remotes/encrypted.key"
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

	Compressed []string      // These media have compressed data.
	SignOn     *storedSignOn // These users sign in at an identity provider.
	Settings   []string      // "atoll config show" prints these values.
}

// storedRemote is a remote in the directory remotes/NAME.
type storedRemote struct {
	Flags  []string      // "atoll remote add" needs these.
	Newest mediaContents // The newest copies hold this.
	Locks  bool          // It also has the locked version, the locked objects, the compressed media and the users of single sign-on.
}

// newArchiveServer describes a server that keeps an archive small and its test quick.
func newArchiveServer(t *testing.T, level int, host string) *stored {
	w := workload{generate: numberedBlocks, unit: 256 << 10, codedUnits: 8, inProcess: true}
	s := newStored(t, level, w, "--spare", "0", "--host", host)
	s.env = append(s.env, "GOMAXPROCS=1", "GOGC=400") // These save the short-lived processes much processor time.
	return s
}

func (r release) archive() string { return "testdata/released/" + r.commit + ".tar.zst" }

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

// recordRelease lets a release's program store all that it can, kills it, and packs what it has left.
func recordRelease(t *testing.T, r release, program string) {
	s := newArchiveServer(t, r.level, "recorded")
	s.program = program
	index := archiveIndex{Granted: "disk-clone", Locked: "locked@gold"}
	s.start()
	s.fill()
	s.atoll("grant", index.Granted, "alice", "read")
	s.create("locked", "1M")
	s.writeVolume("locked", 0, s.generate(7, s.unit))
	s.atoll("snapshot", index.Locked)
	s.atoll("protect", index.Locked, "--until", "99y")
	s.Volumes[index.Locked] = s.Volumes["locked"]
	s.atoll("config", "set", "max-lock", "876000h") // With a locked bucket, this would ask.
	index.Objects = fillLockedBucket(t, s.buckets.client(s.buckets.Full))
	index.Compressed = s.fillCompressed()
	index.Encrypted = s.fillEncrypted()
	index.Compressed = append(index.Compressed, s.fillCompressedVolume("secret-compressed"))

	provider := startProvider(t, fmt.Sprintf("http://127.75.0.%d:7499", r.level)) // Each archive needs an address of its own.
	index.SignOn = s.fillSignOn(provider)
	s.atoll("config", "set", "webhook", provider.issuer+"/hook")
	index.Settings = []string{provider.issuer, "876000h"}
	index.Remotes = s.fillRemotes(index)

	s.change(1)
	s.writeKeys("RPUSH tail:list a b\nHSET tail:hash f v\nSADD tail:set m\nZADD tail:zset 2.5 m\nXADD tail:stream 2-2 f v", "2 1 1 1 2-2")
	s.Replies["LRANGE tail:list 0 -1\nHGETALL tail:hash\nSMEMBERS tail:set\nZSCORE tail:zset m\nXRANGE tail:stream - +"] = "a b f v m 2.5 2-2 f v"
	s.changeEncrypted(1)
	s.kill()

	index.Media, index.Buckets = s.mediaContents, &s.buckets.bucketContents
	packArchive(t, r.archive(), s.dir, index, filepath.Base(s.data), "remotes", clusterKeyFile)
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

const compressedCoded = "compressed-coded"

// fillCompressed returns a compressed volume with replicas, one with an erasure code, and a file system.
func (s *stored) fillCompressed() []string {
	const files = "compressed-files"
	s.atoll("fs", "create", files, "--compress")
	s.writeFile(files+":/large", s.generate(71, 4<<20))
	names := []string{files, s.fillCompressedVolume("compressed"), s.fillCompressedVolume(compressedCoded, "--redundancy", "ec=2+1")}
	eventually(s.t, "the file system is compressed", func() bool { return s.encodingOf(files).Compression.SavedBytes > 0 })
	return names
}

func (s *stored) fillCompressedVolume(name string, flags ...string) string {
	s.create(name, "2M", append(flags, "--compress")...)
	s.writeVolume(name, 0, s.generate(70, 2<<20))
	s.awaitCompression(name, 1<<20)
	return name
}

type encodingJSON struct {
	compressionJSON
	Redundancy string
}

// encodingOf returns how a medium of any kind is compressed and erasure-coded.
func (s *stored) encodingOf(name string) (medium encodingJSON) {
	s.ask(&medium, "info", name)
	return medium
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
func (s *stored) fillRemotes(index archiveIndex) map[string]storedRemote {
	run(s.t, s.program, "remote", "keygen", filepath.Join(s.dir, remoteKeyFile))
	flags := map[string][]string{"plain": {"--unencrypted"}, "encrypted": {"--key-file", serverDir + remoteKeyFile}}
	media := map[string][]string{
		"plain":     {"disk", "disk-clone", "files", "db0", storedBucket},
		"encrypted": slices.Concat([]string{"files-clone", "locked", lockedBucket}, index.Encrypted, index.Compressed),
	}
	copyAll := func() {
		for name := range flags {
			s.atoll(append([]string{"remote", "copy", name}, media[name]...)...)
		}
	}
	for name := range flags {
		s.atoll(append([]string{"remote", "add", name, serverDir + "remotes/" + name}, flags[name]...)...)
	}
	s.atoll("remote", "copy", "encrypted", index.Locked)
	copyAll()
	s.change(0)
	s.changeEncrypted(3)
	copyAll()
	remotes := map[string]storedRemote{}
	for name := range flags {
		remotes[name] = storedRemote{Flags: flags[name], Newest: s.contentsOf(media[name]), Locks: slices.Contains(media[name], lockedBucket)}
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
