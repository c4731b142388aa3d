package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A bucket with Object Lock is reached through a proxy, with a profile whose token expires.
func TestRemoteLockedBucket(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	store := s3test.StartVersioning(t)
	s, proxy, file := startServer(t), s3test.NewProxy(t, store), filepath.Join(tempDir(t), "credentials")
	renew := func(token string) {
		text := fmt.Sprintf("[default]\nregion=none\n[backup]\n%s\naws_session_token=%s\n", strings.Join(store.Env(), "\n"), token)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Error(err)
		}
		proxy.SetToken(token)
	}
	add := func(name, address string, flags ...string) []string {
		return rig.Override(append([]string{"remote", "add", name, address, "--unencrypted", "--credentials-file", file, "--profile", "backup", "--proxy", proxy.Endpoint}, flags...))
	}
	renew("token1")
	address := store.VersionedConfig(t, true).Address
	s.refuses(2, "one of backup", add("vault", address, "--profile", "")...)
	s.refuses(2, "host name", add("vault", address, "--virtual-host")...)
	s.refuses(2, "login", add("vault", address, "--proxy", strings.Replace(proxy.Endpoint, "//", "//a:b@", 1))...)
	s.refuses(3, "nothing at this address", add("vault", address, "--existing")...)
	s.mentions("created a new", add("vault", address)...)
	s.atoll("remote", "rm", "vault")
	s.mentions("found an existing", add("vault", address)...)

	s.create("disk", "12M")
	s.writeVolume("disk", 0, markedData(1, 1<<20))
	s.atoll("remote", "copy", "vault", "disk")
	s.atoll(add("unlocked", store.VersionedConfig(t, false).Address)...)
	s.atoll("remote", "copy", "unlocked", "disk@1")
	s.writeVolume("disk", 0, markedData(2, 12<<20))
	s.atoll("remote", "copy", "vault", "disk")
	s.mentions("freed 0 B", "remote", "forget", "vault", "disk@1", "-y")
	s.mentions("Object Lock keeps", "remote", "prune", "vault", "--purge-after", "0")
	s.mentions("versioning keeps", "remote", "forget", "unlocked", "disk", "-y")
	if out := s.atoll("remote", "prune", "unlocked", "--purge-after", "0"); strings.Contains(out, "keeps") || strings.Contains(out, "freed 0 B") {
		t.Errorf("a purge says: %s", out)
	}

	// The first token expires after it was renewed, and the second before.
	atFirstPack := func(do func()) {
		var once sync.Once
		proxy.SetFaults(func(r *http.Request) s3test.Fault {
			if strings.Contains(r.URL.Path, "/packs/") {
				once.Do(do)
			}
			return s3test.None
		})
	}
	atFirstPack(func() { renew("token2") })
	if r := s.try("remote", "restore", "vault", "disk", "--as", "early"); r.code != 0 || strings.Contains(r.err, "expired") {
		t.Errorf("with a renewed token: %s", r.err)
	}
	atFirstPack(func() { proxy.SetToken("token3") })
	task := s.remoteTask("restore", "vault", "disk", "--as", "late", "--detach")
	eventually(t, "the token expires", func() bool { return strings.Contains(s.task(task.ID).Error, "expired") })
	s.refuses(5, "put a new token", "remote", "copies", "vault")
	renew("token3")
	s.awaitTask(task.ID)
	for _, name := range []string{"early", "late"} {
		if got, want := s.volumeSum(name), s.volumeSum("disk"); got != want {
			t.Errorf("%s has %s, want %s", name, got, want)
		}
	}
	remoteFailedRestore(s, proxy)
}

// remoteFailedRestore fails restores at their second pack. A bare name resumes that copy although
// a newer one has arrived, and naming the newer one starts over.
func remoteFailedRestore(s *server, proxy *s3test.Proxy) {
	fail := func(name string) {
		firstWritten, release := context.WithCancel(s.t.Context())
		defer release()
		proxy.SetFaults(func(r *http.Request) s3test.Fault {
			if !strings.Contains(r.URL.Path, "/packs/") || strings.HasSuffix(r.URL.Path, "/00") {
				return s3test.None
			}
			<-firstWritten.Done()
			return s3test.Deny
		})
		defer proxy.SetFaults(nil)
		id := s.remoteTask("restore", "vault", "disk@2", "--as", name, "--detach").ID
		eventually(s.t, "a pack is restored", func() bool { return s.task(id).Done > 0 })
		release()
		eventually(s.t, "the restore fails", func() bool { return s.task(id).State == "failed" })
		s.mentions("incomplete", "info", name)
	}
	fail("resumed")
	fail("replaced")
	s.writeVolume("disk", 0, markedData(3, 1<<20))
	want := s.volumeSum("disk@2")
	s.atoll("snapshot", "disk", "--name", "newer")
	s.atoll("remote", "copy", "vault", "disk@newer")
	s.mentions("resumed after", "remote", "restore", "vault", "disk", "--as", "resumed")
	s.atoll("remote", "restore", "vault", "disk@newer", "--as", "replaced")
	for name, want := range map[string]string{"resumed": want, "replaced": s.volumeSum("disk")} {
		if got := s.volumeSum(name); got != want {
			s.t.Errorf("%s has %s, want %s", name, got, want)
		}
	}
}
