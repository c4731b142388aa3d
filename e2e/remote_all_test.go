package e2e_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// loggedIn returns the server as a user's commands see it.
func (s *server) loggedIn(name, password string) *server {
	user := *s
	user.env = append(environ(s.dir), "ATOLL_USER="+name, "ATOLL_PASSWORD="+password)
	return &user
}

type accountJSON struct {
	Name, Directory            string
	HasPassword, Strict, Admin bool
	QuotaBytes                 int64
}

func (s *server) accounts() []accountJSON {
	s.t.Helper()
	var out struct{ Users []accountJSON }
	s.ask(&out, "user", "ls")
	return out.Users
}

func (s *server) addUserWith(name, password string, flags ...string) {
	s.t.Helper()
	if r := command(s.t, s.env, password+"\n", s.program, append([]string{"user", "add", name, "--server", s.socket()}, flags...)...); r.code != 0 {
		s.t.Fatalf("add user %s: %s", name, r.err)
	}
}

// awaitDescription returns the description of the one cluster that has copies in a store, once it contains text.
func awaitDescription(t *testing.T, config objstore.Config, o remote.Options, text string) string {
	t.Helper()
	objects, err := objstore.Open(config)
	if err != nil {
		t.Fatal(err)
	}
	defer objects.Close()
	store, err := remote.Open(t.Context(), objects, o)
	if err != nil {
		t.Fatal(err)
	}
	var data []byte
	eventually(t, "the cluster's description has "+text, func() bool {
		if copies, _ := store.List(t.Context(), ""); len(copies) > 0 {
			cluster, _, _ := strings.Cut(copies[0].Medium, "/")
			data, _ = store.ClusterDescription(t.Context(), cluster)
		}
		return strings.Contains(string(data), text)
	})
	return string(data)
}

// A cluster comes back from an unencrypted store. The cases follow each other.
func TestRemoteRestoreAll(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	old, fresh, store := startServer(t), startServer(t), filepath.Join(tempDir(t), "store")
	for _, s := range []*server{old, fresh} {
		s.atoll("remote", "add", "vault", store, "--unencrypted")
	}
	restoreAllEntries(old, fresh, store)
	restoreAllVersions(old, fresh, store)
}

// A cluster in use gets another's administrators only on request, and only once.
func TestRemoteRestoreAdministrators(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	old, used, dir := startServer(t), startServer(t), tempDir(t)
	store, key := filepath.Join(dir, "store"), filepath.Join(dir, "key")
	old.atoll("remote", "keygen", key)
	old.addUserWith("alice", "secret", "--admin")
	for name, s := range map[string]*server{"theirs": old, "ours": used} {
		s.create(name, "1M")
		s.atoll("remote", "add", "vault", store, "--key-file", key)
	}
	old.atoll("remote", "copy", "vault", "theirs")
	eventually(t, "the description is stored", func() bool {
		found, _ := filepath.Glob(filepath.Join(store, "clusters", "*", "*"))
		return len(found) > 0
	})
	restore := func(wantUsers int, flags ...string) {
		t.Helper()
		if used.atoll(append([]string{"remote", "restore", "vault", "--all"}, flags...)...); len(used.accounts()) != wantUsers {
			t.Errorf("users %+v, want %d", used.accounts(), wantUsers)
		}
	}
	from := regexp.MustCompile(`([0-9a-f]{8})/`).FindStringSubmatch(used.atoll("remote", "copies", "vault"))[1]
	if used.refuses(2, `left out: administrator "alice"`, "remote", "restore", "vault", "--all"); len(used.accounts()) != 1 {
		t.Errorf("users without --from: %+v", used.accounts())
	}
	restore(2, "--from", from)
	used.atoll("user", "rm", "alice")
	restore(1, "--from", from)
}

func restoreAllEntries(old, fresh *server, store string) {
	t, second := old.t, store+"-2"
	old.addUserWith("alice", "old-secret", "--admin")
	old.addUserWith("bob", "old-secret")
	old.addUserWith("csi", "old-secret", "--strict", "--directory", "k8s")
	old.create("k8s/big", "4M", "--owner", "csi")
	old.writeVolume("k8s/big", 0, markedData(1, 2<<20))
	old.atoll("remote", "copy", "vault", "k8s/big")
	old.atoll("remote", "add", "nas", second, "--unencrypted")
	old.atoll("schedule", "k8s/big", longRule(0))
	old.atoll("remote", "schedule", "nas", "k8s/big")
	for _, path := range []string{"taken", "empty", "empty/inner"} {
		old.atoll("mkdir", path)
	}
	old.atoll("chown", "bob", "taken")
	old.atoll("chown", "bob", "empty/inner")
	old.atoll("user", "quota", "csi", "4K") // The user has more than that already.
	stored := awaitDescription(t, objstore.Config{Address: store}, remote.Options{Plaintext: true}, `"quota"`)
	if strings.Contains(stored, "argon2") {
		t.Errorf("an unencrypted store has password hashes: %s", stored)
	}

	all := []string{"remote", "restore", "vault", "--all"}
	if fresh.atoll(append(all, "--media-only")...); len(fresh.accounts()) != 1 {
		t.Errorf("--media-only has restored users: %+v", fresh.accounts())
	}
	fresh.atoll("rm", "k8s/big", "--now", "--yes")
	fresh.addUserWith("bob", "new-secret")
	fresh.atoll("mkdir", "taken")
	fresh.create("empty", "1M")
	fresh.refuses(4, `left out: make directory "empty"`, all...)
	wantSameVolume(fresh, "k8s/big", old, "k8s/big")
	fresh.atoll("rm", "empty", "--now", "--yes")
	fresh.mentions("0 users, 2 directories and 0 rules", all...)
	fresh.atoll("remote", "add", "other-name", second, "--unencrypted")
	fresh.mentions("0 users, 0 directories and 1 rule", all...)
	if out := fresh.atoll(all...); out != "" {
		t.Errorf("a repeated restore says %q", out)
	}
	want := []accountJSON{
		{Name: "alice"}, {Name: "bob", HasPassword: true},
		{Name: "csi", Directory: "k8s", Strict: true, QuotaBytes: 4096}, {Name: "root", Admin: true},
	}
	if got := fresh.accounts(); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("users %+v, want %+v", got, want)
	}
	bob := fresh.loggedIn("bob", "new-secret")
	bob.refuses(5, "empty/inner", "mkdir", "empty/inner/new") // The other cluster's bob may be another person.
	fresh.atoll("chown", "bob", "empty/inner")
	bob.atoll("mkdir", "empty/inner/new")
	bob.refuses(5, "empty", "mkdir", "empty/new")
	bob.refuses(5, "taken", "mkdir", "taken/new")

	descriptions, _ := filepath.Glob(filepath.Join(store, "clusters", "*", "*"))
	if len(descriptions) != 1 {
		t.Fatalf("want only the old cluster's description: %q", descriptions)
	}
	if err := os.Truncate(descriptions[0], 40); err != nil {
		t.Fatal(err)
	}
	fresh.atoll("rm", "k8s/big", "--now", "--yes")
	fresh.refuses(8, "restored k8s/big", all...)
}

// Versions come back through a trim, resizes, a lost pack, a crash and their owner's full quota.
func restoreAllVersions(old, fresh *server, store string) {
	t, packs := old.t, map[string]string{}
	copyAs := func(name string) {
		old.atoll("volume", "snapshot", "disk@"+name)
		old.atoll("remote", "copy", "vault", "disk@"+name)
		copies := old.copies("vault", "disk")
		id := strings.Split(copies[len(copies)-1].ID, "-")
		packs[name] = filepath.Join(store, "packs", id[0], id[2])
	}
	old.atoll("user", "quota", "csi", "none")
	old.create("disk", "2M", "--owner", "csi")
	old.writeVolume("disk", 2<<20-16384, markedData(1, 16384))
	old.writeVolume("disk", 0, markedData(2, 16384))
	copyAs("first")
	old.writeVolume("disk", 0, markedData(3, 4096))
	copyAs("lost")
	disk := dial(t, old.uri("disk"))
	if err := disk.Trim(context.Background(), 0, 8192, true); err != nil {
		t.Fatal(err)
	}
	disk.Close()
	old.atoll("volume", "resize", "disk", "1M", "--shrink", "--force")
	copyAs("small")
	old.atoll("volume", "resize", "disk", "32M")
	old.writeVolume("disk", 8<<20, markedData(4, 16<<20))
	copyAs("large")
	if err := os.RemoveAll(packs["lost"]); err != nil {
		t.Fatal(err)
	}

	// Only an intact description shows that csi is the same user in both clusters.
	awaitDescription(t, objstore.Config{Address: store}, remote.Options{Plaintext: true}, `"csi"`)
	fresh.refuses(2, "holes", "remote", "restore", "vault", "disk", "--versions", "--allow-holes")
	fresh.atoll("remote", "limit", "vault", "128K") // The last version would take two minutes.
	task := fresh.remoteTask("restore", "vault", "disk", "--versions", "--detach")
	eventually(t, "the last version is under way", func() bool { return len(fresh.versions("disk")) >= 2 })
	fresh.kill()
	fresh.start()
	fresh.atoll("quota", "disk", "none") // This applies the owner's quota, without waiting for the next count.
	fresh.atoll("remote", "limit", "vault", "none")
	eventually(t, "the restore ends", func() bool { return fresh.task(task.ID).State != "running" })
	if ended := fresh.task(task.ID); ended.State != "failed" || !strings.Contains(ended.Error, "without 1 of its earlier versions") {
		t.Errorf("the restore without a version: %+v", ended)
	}
	for _, spec := range []string{"disk@first", "disk@small", "disk@large", "disk"} {
		wantSameVolume(fresh, spec, old, spec)
	}
	if notes := fresh.task(task.ID).Remote.Notes; len(fresh.versions("disk")) != 3 || !strings.Contains(fmt.Sprint(notes), "disk@2") {
		t.Errorf("versions %s, notes %q", fresh.versionNumbers("disk"), notes)
	}
}
