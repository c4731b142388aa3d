package e2e_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	iofs "io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// remoteMarker is in the data and the descriptions of media, and must not be in an encrypted store.
const remoteMarker = "MARKER-7f3a-plain-text"

// markedData returns bytes that do not compress, so that their markers would stay as they are.
func markedData(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	for off := 100; off+len(remoteMarker) < size; off += 256 << 10 {
		copy(data[off:], remoteMarker)
	}
	return data
}

type copyJSON struct {
	ID, Name  string
	Version   int
	SentBytes int64
	Damaged   bool
}

type copyStateJSON struct {
	Medium, Error string
	Version       int
}

type remoteTaskJSON struct {
	ID, State, Error string
	Done, Total      int64
	Remote           struct {
		Version int
		Notes   []string
	}
}

// remoteTask runs a command that starts one task.
func (s *server) remoteTask(args ...string) remoteTaskJSON {
	s.t.Helper()
	var out struct{ Tasks []remoteTaskJSON }
	s.ask(&out, append([]string{"remote"}, args...)...)
	if len(out.Tasks) != 1 {
		s.t.Fatalf("atoll remote %s: tasks %+v", strings.Join(args, " "), out.Tasks)
	}
	return out.Tasks[0]
}

func (s *server) task(id string) remoteTaskJSON {
	s.t.Helper()
	var out struct{ Tasks []remoteTaskJSON }
	s.ask(&out, "task", "ls", "--all")
	for _, t := range out.Tasks {
		if t.ID == id {
			return t
		}
	}
	s.t.Fatalf("no task %s among %+v", id, out.Tasks)
	return remoteTaskJSON{}
}

func (s *server) awaitTask(id string) {
	s.t.Helper()
	eventually(s.t, "task "+id+" ends", func() bool { return s.task(id).State != "running" })
	if t := s.task(id); t.State != "done" {
		s.t.Fatalf("task %+v", t)
	}
}

func (s *server) copies(remote string, name ...string) []copyJSON {
	s.t.Helper()
	var out struct{ Copies []copyJSON }
	s.ask(&out, append([]string{"remote", "copies", remote}, name...)...)
	return out.Copies
}

func (s *server) copyState(remote, name string) copyStateJSON {
	s.t.Helper()
	var out struct{ Media []copyStateJSON }
	s.ask(&out, "remote", "status", remote)
	for _, m := range out.Media {
		if m.Medium == name {
			return m
		}
	}
	return copyStateJSON{}
}

// versionNumbers lists a medium's versions, as in "1 3".
func (s *server) versionNumbers(name string) string {
	s.t.Helper()
	var out struct{ Versions []struct{ Number int } }
	s.ask(&out, "versions", name)
	var numbers []string
	for _, v := range out.Versions {
		numbers = append(numbers, fmt.Sprint(v.Number))
	}
	return strings.Join(numbers, " ")
}

// refuses runs a command that must fail with an exit code and a text, and returns its message.
func (s *server) refuses(code int, text string, args ...string) string {
	s.t.Helper()
	r := s.try(args...)
	if r.code != code || !strings.Contains(r.out+r.err, text) {
		s.t.Errorf("atoll %s: exit code %d, want %d and %q:\n%s%s", strings.Join(args, " "), r.code, code, text, r.out, r.err)
	}
	return r.out + r.err
}

func (s *server) mentions(text string, args ...string) {
	s.t.Helper()
	if out := s.atoll(args...); !strings.Contains(out, text) {
		s.t.Errorf("atoll %s does not say %q:\n%s", strings.Join(args, " "), text, out)
	}
}

func (s *server) writeVolume(name string, off int64, data []byte) {
	s.t.Helper()
	c := dial(s.t, s.uri(name))
	defer c.Close()
	if err := c.WriteAt(context.Background(), data, off, true); err != nil {
		s.t.Fatal(err)
	}
}

// volumeSum is the checksum of NAME or NAME@VERSION.
func (s *server) volumeSum(spec string) string {
	s.t.Helper()
	image := s.atoll("volume", "export", spec, "-")
	return fmt.Sprintf("%d bytes, %x", len(image), sha256.Sum256([]byte(image)))
}

// storedFiles returns the sizes of the files below a directory, and whether one contains the text.
func storedFiles(t *testing.T, dir, text string) (sizes map[string]int, total int, found bool) {
	t.Helper()
	sizes = map[string]int{}
	err := filepath.WalkDir(dir, func(path string, d iofs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		sizes[path], total, found = len(data), total+len(data), found || bytes.Contains(data, []byte(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sizes, total, found
}

// Copies in a directory, from the key to the restore. The cases share a server, and follow each other.
func TestRemoteDirectory(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	s := startServer(t)
	dir := tempDir(t)
	store, key := filepath.Join(dir, "store"), filepath.Join(dir, "key")
	s.atoll("remote", "keygen", key)
	remoteRefusals(s, dir, store, key)
	remotePermissions(s)
	remoteIncrements(s, store)
	remoteCanceledRestore(s)
	remoteDamage(s, dir)
	remoteRetention(s, dir, key)
}

func remoteRefusals(s *server, dir, store, key string) {
	s.refuses(4, "never overwritten", "remote", "keygen", key)
	s.refuses(2, "needs a key", "remote", "add", "vault", store)
	s.refuses(3, "the servers read it", "remote", "add", "vault", store, "--key-file", key+".lost")
	s.refuses(3, "mounted", "remote", "add", "vault", filepath.Join(dir, "unmounted", "store"), "--key-file", key)
	s.refuses(3, "remote ls", "remote", "copy", "vault", "disk")
	for _, args := range [][]string{
		{"https://name:hunter2@127.0.0.1/bucket", "--key-file", key},
		{store, "--key-file", "hunter2"},
	} {
		if said := s.refuses(2, `remote "vault"`, append([]string{"remote", "add", "vault"}, args...)...); strings.Contains(said, "hunter2") {
			s.t.Errorf("a secret in the wrong place is repeated: %s", said)
		}
	}
	s.atoll("remote", "add", "vault", store, "--key-file", key)
	s.refuses(4, "already exists", "remote", "add", "vault", store+"2", "--key-file", key)
	s.atoll("remote", "keygen", key+"2")
	s.refuses(4, "has that address", "remote", "add", "other", store+"/", "--key-file", key)
	s.atoll("remote", "rm", "vault")
	s.refuses(5, "key", "remote", "add", "vault", store, "--key-file", key+"2")
	s.refuses(5, "key", "remote", "add", "vault", store, "--unencrypted")
	s.atoll("remote", "add", "vault", store, "--key-file", key)
	s.refuses(3, "no copies", "remote", "restore", "vault", "--all")
}

// A medium's owner sees the age of its copies, and can do nothing with remotes.
func remotePermissions(s *server) {
	s.addUser(plainUser, plainPassword)
	s.create("own", "1M", "--owner", plainUser)
	task := s.remoteTask("copy", "vault", "own")
	user := *s
	user.env = append(environ(s.dir), "ATOLL_USER="+plainUser, "ATOLL_PASSWORD="+plainPassword)
	for _, args := range [][]string{
		{"remote", "add", "mine", filepath.Join(s.dir, "mine"), "--unencrypted"}, {"remote", "ls"}, {"remote", "rm", "vault"},
		{"remote", "copy", "vault", "own"}, {"remote", "copies", "vault"}, {"remote", "restore", "vault", "own", "--as", "mine"},
		{"remote", "forget", "vault", "own", "--yes"}, {"task", "cancel", task.ID},
	} {
		user.refuses(5, "only administrators", args...)
	}
	user.mentions("vault: version 1,", "info", "own")
	if status := user.atoll("status"); strings.Contains(status, "vault") {
		s.t.Errorf("a user sees the remotes:\n%s", status)
	}
}

// Copies send what has changed, whatever happens to the volume and its versions in between.
func remoteIncrements(s *server, store string) {
	t := s.t
	s.create("disk", "8M", "--description", remoteMarker)
	sums := map[int]string{}
	copyDisk := func(wantChanged int64) remoteTaskJSON {
		t.Helper()
		task := s.remoteTask("copy", "vault", "disk")
		if sums[task.Remote.Version] = s.volumeSum(fmt.Sprint("disk@", task.Remote.Version)); wantChanged >= 0 && task.Total != wantChanged {
			t.Errorf("version %d: copied %d bytes, want %d", task.Remote.Version, task.Total, wantChanged)
		}
		if got := s.versionNumbers("disk"); got != fmt.Sprint(task.Remote.Version) {
			t.Errorf("versions after the copy of %d: %s", task.Remote.Version, got)
		}
		return task
	}
	s.writeVolume("disk", 0, markedData(1, 2<<20))
	s.writeVolume("disk", 6<<20, markedData(2, 1<<20))
	copyDisk(3 << 20)
	s.writeVolume("disk", 1<<20, markedData(3, 8192))
	copyDisk(8192)
	s.atoll("volume", "resize", "disk", "4M", "--shrink")
	s.atoll("volume", "resize", "disk", "12M") // What was at 6 MiB is a hole now.
	last := copyDisk(-1)
	s.atoll("rm", fmt.Sprint("disk@", last.Remote.Version))
	if notes := copyDisk(2 << 20).Remote.Notes; len(notes) != 1 || !strings.Contains(notes[0], "in full") {
		t.Errorf("notes of a copy without a base: %q", notes)
	}
	s.atoll("remote", "forget", "vault", "disk@1", "--yes")
	delete(sums, 1)
	for version, want := range sums {
		name := fmt.Sprint("disk-", version)
		s.atoll("remote", "restore", "vault", fmt.Sprint("disk@", version), "--as", name)
		if got := s.volumeSum(name); got != want {
			t.Errorf("%s has %s, want %s", name, got, want)
		}
	}
	s.refuses(4, "--as", "remote", "restore", "vault", "disk")
	s.refuses(3, "remote copies", "remote", "restore", "vault", "disk@1", "--as", "forgotten")
	s.refuses(2, "--yes", "remote", "forget", "vault", "disk")
	s.mentions("vault: 2 media; oldest copy", "status")
	if _, _, found := storedFiles(t, store, remoteMarker); found {
		t.Error("the encrypted store has the marker")
	}

	// The leader shows the age.
	eventually(t, "the age is a metric", func() bool {
		r, err := (&http.Client{Timeout: patience}).Get("http://" + s.api() + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		text, _ := io.ReadAll(r.Body)
		return bytes.Contains(text, []byte(`atoll_remote_copy_age_seconds{name="disk",remote="vault"} `))
	})
}

// A restore that has not finished is never treated as complete, not even after a crash. Then it resumes.
func remoteCanceledRestore(s *server) {
	s.create("large", "32M")
	s.writeVolume("large", 0, bytes.Repeat([]byte{1}, 16<<20)) // These two packs compress well, and so arrive immediately.
	s.writeVolume("large", 16<<20, markedData(4, 16<<20))
	s.atoll("remote", "copy", "vault", "large")
	s.atoll("remote", "limit", "vault", "64K") // The rest takes four minutes at this rate.
	task := s.remoteTask("restore", "vault", "large", "--as", "slow", "--detach")
	eventually(s.t, "two packs are restored", func() bool { return s.task(task.ID).Done >= 16<<20 })
	canceled := s.remoteTask("restore", "vault", "large", "--as", "canceled", "--detach")
	s.refuses(6, "incomplete", "snapshot", "slow")
	s.refuses(6, "--force", "remote", "rm", "vault")
	s.atoll("task", "cancel", canceled.ID)
	s.refuses(3, "canceled", "info", "canceled")
	s.kill()
	s.start()
	s.mentions("incomplete", "info", "slow")
	s.refuses(6, "incomplete", "volume", "export", "slow", "-")
	s.atoll("remote", "limit", "vault", "none")
	s.awaitTask(task.ID)
	if notes := s.task(task.ID).Remote.Notes; len(notes) != 1 || !strings.HasPrefix(notes[0], "resumed after") {
		s.t.Errorf("notes of the restore: %q", notes)
	}
	if got, want := s.volumeSum("slow"), s.volumeSum("large@1"); got != want {
		s.t.Errorf("restored %s, want %s", got, want)
	}
}

// A lost object is detected, makes a restore fail, and is sent again.
func remoteDamage(s *server, dir string) {
	t, store := s.t, filepath.Join(dir, "plain")
	s.atoll("remote", "add", "plain", store, "--unencrypted")
	s.atoll("remote", "copy", "plain", "disk")
	s.mentions("intact", "remote", "verify", "plain", "--read")
	sizes, _, found := storedFiles(t, store, remoteMarker)
	if !found {
		t.Error("the marker is not found even without encryption")
	}
	largest := ""
	for path, size := range sizes {
		if size > sizes[largest] {
			largest = path
		}
	}
	if err := os.Remove(largest); err != nil {
		t.Fatal(err)
	}
	s.refuses(8, "restore broken from plain", "remote", "restore", "plain", "disk", "--as", "broken")
	s.mentions("incomplete", "ls")
	s.atoll("rm", "broken")
	s.refuses(8, "damaged: disk@", "remote", "verify", "plain")
	if state := s.copyState("plain", "disk"); state.Version != 0 {
		t.Errorf("a damaged copy counts as good: %+v", state)
	}
	s.refuses(8, "left out", "remote", "restore", "plain", "--all")
	task := s.remoteTask("copy", "plain", "disk")
	s.atoll("remote", "restore", "plain", "disk", "--as", "repaired")
	if got, want := s.volumeSum("repaired"), s.volumeSum(fmt.Sprint("disk@", task.Remote.Version)); got != want {
		t.Errorf("restored %s, want %s", got, want)
	}
}

// A schedule's copies are retried until the store is back, and retention frees their space.
func remoteRetention(s *server, dir, key string) {
	t, store := s.t, filepath.Join(dir, "nightly")
	s.atoll("remote", "add", "nightly", store, "--key-file", key)
	s.create("data", "4M")
	s.writeVolume("data", 0, markedData(5, 2<<20))
	s.refuses(2, "atoll schedule data", "remote", "schedule", "nightly", "data")
	s.atoll("schedule", "data", longRule(0))
	s.atoll("remote", "schedule", "nightly", "data")
	eventually(t, "the first scheduled copy", func() bool { return s.copyState("nightly", "data").Version == 1 })

	s.atoll("remote", "schedule", "nightly", "data", "--keep", awaitNewPeriod(t)+":1")

	// The directory is unmounted. The schedule would delete version 1, but the next copy needs it.
	if err := os.Rename(store, store+".away"); err != nil {
		t.Fatal(err)
	}
	s.writeVolume("data", 0, markedData(6, 2<<20))
	s.atoll("schedule", "data", awaitPeriodFrom(t, 24*3600)+":1", "--yes")
	eventually(t, "status shows the failure", func() bool {
		return strings.Contains(s.atoll("status"), `the last copy of "data" to remote nightly failed`)
	})
	if _, err := os.Stat(store); err == nil {
		t.Error("a job has set up a new store")
	}
	if got := s.versionNumbers("data"); got != "1 2" {
		t.Errorf("versions while the store is away: %s", got)
	}
	if err := os.Rename(store+".away", store); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the second copy, and the end of its task", func() bool {
		return s.copyState("nightly", "data") == copyStateJSON{Medium: "data", Version: 2} && !strings.Contains(s.atoll("task", "ls"), "nightly")
	})
	if copies := s.copies("nightly"); len(copies) != 1 || copies[0].Version != 2 {
		t.Errorf("copies after retention: %+v", copies)
	}
	if _, total, _ := storedFiles(t, store, ""); total > 3<<20 {
		t.Errorf("the store holds %d bytes for one copy of 2 MiB", total)
	}
	s.refuses(6, "by schedule", "remote", "rm", "nightly")
	s.atoll("remote", "schedule", "nightly", "data", "--off")
	s.atoll("remote", "rm", "nightly")
}

// longRule is a schedule that takes a version immediately, since the rule is new, and keeps one period. Its
// interval is chosen so that no period ends within a day of now.
func longRule(n int) string {
	const day = 24 * 3600
	for days := int64(366); ; days-- {
		if at := time.Now().Unix() % (days * day); at > day && at < (days-1)*day {
			if n--; n < 0 {
				return fmt.Sprintf("every=%dh:1", days*24)
			}
		}
	}
}

// The console shows the copies, and starts one.
func consoleRemotes(b *browser) {
	b.create("volume", "copied-disk")
	b.create("fs", "copied-files")
	b.s.atoll("remote", "add", "vault", filepath.Join(tempDir(b.t), "store"), "--unencrypted", "--rate", "50M")
	defer b.s.atoll("remote", "rm", "vault", "--force")
	b.s.atoll("remote", "copy", "vault", "copied-disk", "copied-files")
	b.open("#remotes")
	b.see("vault", "not encrypted", "2 media")
	b.seeIn("tbody", "copied-disk", "ok")
	b.look("remotes")
	b.clickNear("copied-disk", "Copy now")
	b.see("Started a copy of copied-disk")
	eventually(b.t, "the second copy", func() bool { return b.s.copyState("vault", "copied-disk").Version == 2 })
	b.open("#medium/copied-disk")
	b.see("vault: version 2")
	b.look("medium-copied")
	b.open("#")
	b.see("2 media, oldest copy")
}
