package e2e_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// lockedRemote is a cluster whose remote "vault" is a bucket with Object Lock.
type lockedRemote struct {
	*server
	store  *s3test.Server
	config objstore.Config
	files  []string // files has the flags that name the key and the credentials.
}

func newLockedRemote(t *testing.T, store *s3test.Server) *lockedRemote {
	dir := tempDir(t)
	key, credentials := filepath.Join(dir, "key"), filepath.Join(dir, "credentials")
	r := &lockedRemote{startServer(t), store, store.LockingConfig(t, 0), []string{"--key-file", key, "--credentials-file", credentials}}
	r.atoll("remote", "keygen", key)
	must(t, os.WriteFile(credentials, []byte(strings.Join(store.Env(), "\n")), 0o600))
	return r
}

func (r *lockedRemote) add(name, address string, flags ...string) []string {
	return slices.Concat([]string{"remote", "add", name, address}, r.files, flags)
}

func lockingRule(remote, lock string) []string {
	return []string{"remote", "rule", "set", "nightly", remote, "--all", "--keep", "yearly=2", "--lock", lock}
}

// awaitLocks waits until the rule and all its copies are locked for a time, and checks that it is not much longer.
func (r *lockedRemote) awaitLocks(version int, length time.Duration) {
	r.t.Helper()
	type locked struct{ LockedUntil time.Time }
	eventually(r.t, fmt.Sprint("the copies are locked for ", length), func() bool {
		var out struct{ Rules, Copies []locked }
		if r.copyState("vault", "disk").Version < version {
			return false
		}
		r.ask(&out, "remote", "rule", "ls")
		r.ask(&out, "remote", "copies", "vault")
		return !slices.ContainsFunc(append(out.Rules, out.Copies...), func(l locked) bool {
			if time.Until(l.LockedUntil) > length*3/2 {
				r.t.Fatalf("a lock of %v ends on %v", length, l.LockedUntil)
			}
			return time.Until(l.LockedUntil) < length
		})
	})
}

// outlastItsKey makes locked copies, destroys what the store's key can, and restores them on a new cluster.
func (r *lockedRemote) outlastItsKey(meanwhile func()) {
	r.atoll("user", "add", "alice", "--no-password")
	r.create("disk", "12M")
	r.writeVolume("disk", 0, markedData(1, 12<<20))
	r.atoll("snapshot", "disk")
	r.atoll("protect", "disk@1", "--until", "9d")
	r.writeVolume("disk", 4096, markedData(2, 8192))
	r.mentions("locked for 1h", lockingRule("vault", "1h")...)
	r.awaitLocks(2, time.Hour)
	r.writeVolume("disk", 9<<20, markedData(3, 8192))
	r.atoll(lockingRule("vault", "30d")...)
	r.awaitLocks(3, 30*24*time.Hour)
	r.mentions("(locked until", "remote", "copies", "vault")
	meanwhile()

	// An administrator's password deletes no more than the store's key.
	intrusion := s3test.NextSecond().Format(time.RFC3339)
	r.refuses(2, "run out", "remote", "rule", "set", "nightly", "vault", "--all", "--keep", "yearly=2")
	r.atoll("remote", "rule", "rm", "nightly", "--yes")
	r.atoll("remote", "forget", "vault", "disk", "--yes")
	r.mentions("Object Lock keeps 12", "remote", "prune", "vault", "--purge-after", "0")
	r.store.Destroy(r.t, r.config)
	r.atoll(r.add("rescue", r.config.Address, "--as-of", intrusion)...)
	r.mentions("disk@3", "remote", "copies", "rescue")

	fresh := startServer(r.t)
	if said := fresh.try(r.add("vault", r.config.Address, "--existing")...); said.code == 0 && len(fresh.copies("vault")) > 0 {
		r.t.Error("nothing was destroyed")
	}
	fresh.refuses(2, "in the future", r.add("rescue", r.config.Address, "--as-of", "2200-01-01")...)
	fresh.refuses(3, "choose a time", r.add("rescue", r.config.Address, "--as-of", "2001-01-01")...)
	fresh.mentions("read-only, as of", r.add("rescue", r.config.Address, "--as-of", intrusion)...)
	fresh.atoll("remote", "verify", "rescue", "--read")
	said := fresh.atoll("remote", "restore", "rescue", "--all")
	wantSameVolume(fresh, "disk", r.server, "disk")
	wantSameVolume(fresh, "disk@1", r.server, "disk@1")
	fresh.mentions("alice", "user", "ls")
	fresh.mentions("locked for", "remote", "rule", "ls")
	if fresh.try("remote", "copy", "rescue", "disk").code == 0 {
		r.t.Error("the past has taken a copy")
	}

	if !strings.Contains(said, "locked disk@1 again") || !strings.Contains(fresh.atoll("versions", "disk"), "locked") {
		r.t.Errorf("the restore has not locked the version:\n%s", said)
	}
	if strings.Contains(said, "retention may delete") {
		r.t.Errorf("the restore warns that the past may change:\n%s", said)
	}
	fresh.mentions("not restored: the lock of drill@1", "remote", "restore", "rescue", "disk@1", "--as", "drill")
	fresh.atoll("rm", "drill", "--now", "--yes")
}

func TestRemoteLocksInMinIO(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	r := newLockedRemote(t, s3test.StartVersioning(t))
	proxy := s3test.NewProxy(t, r.store)
	r.atoll(r.add("vault", r.config.Address, "--proxy", proxy.Endpoint)...)
	r.atoll(r.add("versioned", r.store.VersionedConfig(t, false).Address)...)
	r.atoll(r.add("governed", r.store.VersionedConfig(t, true).Address)...)
	r.atoll("remote", "add", "nas", filepath.Join(tempDir(t), "store"), "--unencrypted")
	r.refuses(2, "--object-lock-enabled-for-bucket", lockingRule("versioned", "30d")...)
	r.refuses(2, "has no Object Lock", lockingRule("nas", "30d")...)
	r.refuses(2, "governance mode", lockingRule("governed", "30d")...)
	r.refuses(2, "at least an hour", lockingRule("vault", "5m")...)
	r.refuses(2, "positive time", lockingRule("vault", "0")...)
	r.refuses(2, "only an S3 bucket", "remote", "add", "past", tempDir(t), "--unencrypted", "--as-of", "1h")
	r.atoll("config", "set", "max-lock", "90d")
	r.refuses(2, "max-lock", lockingRule("vault", "61d")...)

	var denying atomic.Bool
	var lockedUploads atomic.Int64
	proxy.SetFaults(func(q *http.Request) s3test.Fault {
		if q.URL.Query().Has("retention") && denying.Load() {
			return s3test.Deny
		}
		if strings.HasSuffix(q.URL.Path, ".copy") && q.Header.Get("X-Amz-Object-Lock-Mode") == "COMPLIANCE" {
			lockedUploads.Add(1)
		}
		return s3test.None
	})
	r.outlastItsKey(func() {
		if n := lockedUploads.Load(); n != 3 {
			t.Errorf("%d of the rule's 3 copies were locked as they arrived", n)
		}
		denying.Store(true)
		unlocked := func() bool { return strings.Contains(r.try("status", "-o", "json").out, "copy-unlocked") }
		r.atoll(lockingRule("vault", "60d")...)
		eventually(t, "status reports the failure", unlocked)
		r.mentions("s3:PutObjectRetention", "remote", "rule", "ls")
		r.atoll("remote", "rule", "pause", "nightly") // A paused rule goes on locking.
		denying.Store(false)
		r.awaitLocks(4, 60*24*time.Hour)
		eventually(t, "status recovers", func() bool { return !unlocked() })
	})
}

// The store is another Atoll, and the last release shares it.
func TestRemoteLocksInAtoll(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	gateway := startServer(t, "--s3", fmt.Sprint("127.0.0.1:", freePorts(t, 1)))
	store := &s3test.Server{Endpoint: "http://" + gateway.s3Addr(), Region: "us-east-1"}
	_, err := fmt.Sscanf(gateway.atoll("s3", "key", "create", "-q"), "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", &store.AccessKey, &store.SecretKey)
	must(t, err)
	r := newLockedRemote(t, store)
	r.atoll(r.add("vault", r.config.Address)...)
	r.outlastItsKey(func() {
		released := newServer(t)
		released.program = releasedProgram(t)
		released.start()
		released.atoll(r.add("vault", r.config.Address, "--existing")...)
		released.atoll("remote", "prune", "vault")
		released.atoll("remote", "restore", "vault", "--all")
		wantSameVolume(released, "disk", r.server, "disk")
		released.stop()
	})
}
