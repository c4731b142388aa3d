package files_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const davLock = `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`

// openShare creates alice's file system hers/dav and opens it at the primary.
func (a *cluster) openShare(t *testing.T) (release func()) {
	ok := succeeds(t)
	ok(a.root.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "hers/dav", Kind: "fs", Owner: "alice"}))
	_, release = clienttest.OpenEngine(t, a.primary, catalog.KindFS, "hers/dav")
	return release
}

// Alice uses her file system through the server that is not its primary.
func TestWebDAV(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	a := startCluster(t)
	release, ok := a.openShare(t), succeeds(t)
	id := clienttest.MediumID(t, a.primary, "hers/dav")
	t.Run("challenge", a.davChallenge)
	t.Run("litmus", a.litmus)
	t.Run("cadaver", a.cadaver)
	t.Run("rights and versions", a.davRights)
	if clienttest.Has(a.gateway, id) {
		t.Error("the gateway has become the primary")
	}

	// An administrator's lock is the same at both servers.
	token := regexp.MustCompile(`opaquelocktoken:[-0-9a-f]+`).FindString(a.expect(t, 201, "carol", "LOCK", "/fs/hers/dav/carols", davLock))
	direct := &cluster{gateway: a.primary}
	direct.expect(t, 423, "alice", "DELETE", "/fs/hers/dav/carols", "")
	direct.expect(t, 204, "carol", "DELETE", "/fs/hers/dav/carols", "", "If", "(<"+token+">)")

	// A lock keeps the file system from closing when idle, and ends if it has to close.
	a.expect(t, 201, "alice", "LOCK", "/fs/hers/dav/locked", davLock)
	release()
	if clienttest.CloseUnused(t, a.primary, id) {
		t.Error("a file system with a lock was closed")
	}
	a.expect(t, 423, "alice", "PUT", "/fs/hers/dav/locked", "")
	ok(a.root.Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: "hers/dav@v1"}))
	eventually(t, "the lock ends with the restore", func() bool {
		status, _ := clienttest.Send(t, a.gateway, "alice", "PUT", "/fs/hers/dav/locked", "")
		return status == 201
	})
	eventually(t, "the file system closes", func() bool { return clienttest.CloseUnused(t, a.primary, id) })
}

func (a *cluster) expect(t *testing.T, want int, user, method, path, body string, headers ...string) string {
	t.Helper()
	status, text := clienttest.Send(t, a.gateway, user, method, path, body, headers...)
	if status != want {
		t.Errorf("%s: %s %s: %d, want %d: %s", user, method, path, status, want, text)
	}
	return text
}

func (a *cluster) davChallenge(t *testing.T) {
	const basic = `Basic realm="Atoll", charset="UTF-8"`
	for _, c := range []struct {
		method, path, header, value string
		want                        []string
	}{
		{"GET", "/fs/hers/dav:/f", "Accept", "*/*", []string{basic, "Bearer"}},
		{"PROPFIND", "/fs", "Depth", "0", []string{basic, "Bearer"}},
		{"OPTIONS", "/", "Translate", "f", []string{basic, "Bearer"}},
		{"GET", "/fs/", "Sec-Fetch-Site", "same-origin", []string{"Bearer"}}, // The console sends this.
		{"GET", "/fs/", "Authorization", "Bearer expired", []string{"Bearer"}},
		{"POST", "/atoll.v1.ClusterService/GetStatus", "Accept", "*/*", []string{"Bearer"}},
	} {
		r, err := http.NewRequestWithContext(t.Context(), c.method, "http://"+a.gateway.APIAddr()+c.path, nil)
		succeeds(t)(r, err)
		r.Header.Set(c.header, c.value)
		resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
		succeeds(t)(resp, err)
		resp.Body.Close()
		if got := resp.Header.Values("WWW-Authenticate"); resp.StatusCode != 401 || !slices.Equal(got, c.want) {
			t.Errorf("%s %s with %s: %d %q", c.method, c.path, c.header, resp.StatusCode, got)
		}
	}
}

func (a *cluster) davRights(t *testing.T) {
	for path, member := range map[string]string{"/": "/fs/", "/fs": "/fs/hers/", "/fs/hers": "/fs/hers/dav/"} {
		a.expect(t, 200, "alice", "OPTIONS", path, "")
		if text := a.expect(t, 207, "alice", "PROPFIND", path, "", "Depth", "1"); !strings.Contains(text, ">"+member+"<") {
			t.Errorf("%s lacks %s: %s", path, member, text)
		}
	}
	if text := a.expect(t, 207, "bob", "PROPFIND", "/fs/", "", "Depth", "1"); strings.Contains(text, "hers") {
		t.Errorf("bob sees %s", text)
	}
	a.expect(t, 404, "bob", "PROPFIND", "/fs/hers/", "", "Depth", "1")

	a.expect(t, 201, "alice", "PUT", "/fs/hers/dav/f", "first")
	succeeds(t)(a.root.Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{"hers/dav"}, Name: "v1"}))
	succeeds(t)(a.root.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "bobs-dav", Kind: "fs", Owner: "bob"}))
	a.expect(t, 204, "alice", "PUT", "/fs/hers/dav/f", "second")
	for _, method := range []string{"PUT", "DELETE", "MKCOL", "MOVE", "PROPPATCH", "LOCK", "UNLOCK"} {
		a.expect(t, 403, "alice", method, "/fs/hers/dav@v1/f", "", "Destination", "/fs/hers/dav@v1/g")
		a.expect(t, 403, "bob", method, "/fs/hers/dav/f", "", "Destination", "/fs/hers/dav/g")
	}
	a.expect(t, 403, "alice", "COPY", "/fs/hers/dav@v1/f", "", "Destination", "/fs/hers/dav@v1/g")
	a.expect(t, 403, "alice", "COPY", "/fs/hers/dav/f", "", "Destination", "/fs/bobs-dav/f")
	for _, path := range []string{"/fs/hers/dav/f", "/fs/hers/dav@v1/f"} {
		for _, method := range []string{"GET", "PROPFIND", "COPY"} {
			a.expect(t, 403, "bob", method, path, "", "Destination", "/fs/bobs-dav/f")
		}
	}
	if text := a.expect(t, 207, "alice", "PROPFIND", "/fs/hers/dav@v1/", "", "Depth", "1"); !strings.Contains(text, ">/fs/hers/dav@v1/f<") {
		t.Errorf("the version lists %s", text)
	}
	a.expect(t, 204, "alice", "COPY", "/fs/hers/dav@v1/f", "", "Destination", "/fs/hers/dav/f")
	if text := a.expect(t, 200, "alice", "GET", "/fs/hers/dav/f", ""); text != "first" {
		t.Errorf("the restored file has %q", text)
	}
}

// runDAVClient runs a program with dir as its home, and returns what it printed.
func runDAVClient(t *testing.T, dir, input, program string, args ...string) string {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		t.Skipf("%s is not installed", program)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env, cmd.Stdin = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "LC_ALL=C.UTF-8"}, strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return string(out)
}

func (a *cluster) litmus(t *testing.T) {
	spellings := []string{"/fs/hers/dav/"}
	if tiertest.FullSize() {
		spellings = append(spellings, "/fs/hers/dav:/")
	}
	for _, path := range spellings {
		out := runDAVClient(t, t.TempDir(), "", "litmus", "-k", "http://"+a.gateway.APIAddr()+path, "alice", "a")
		for suite, n := range map[string]int{"basic": 16, "copymove": 13, "props": 30, "locks": 41, "http": 4} {
			if !strings.Contains(out, fmt.Sprintf("`%s': of %d tests run: %d passed, 0 failed", suite, n, n)) {
				t.Errorf("%s at %s: not all of %d tests have passed", suite, path, n)
			}
		}
		if t.Failed() || regexp.MustCompile("WARNING|SKIPPED").MatchString(out) {
			t.Fatal(out)
		}
	}
}

func (a *cluster) cadaver(t *testing.T) {
	dir, ok := t.TempDir(), succeeds(t)
	ok(nil, os.WriteFile(filepath.Join(dir, ".netrc"), []byte("machine 127.0.0.1 login alice password a\n"), 0o600))
	ok(nil, os.WriteFile(filepath.Join(dir, "up"), []byte("by cadaver"), 0o600))
	script := []string{
		"ls", "cd hers/dav", "mkcol c", "put up c/f", "lock c/f", "put up c/f", "propset c/f colour blue", "unlock c/f",
		"copy c d", "move d/f d/g", "propget d/g colour", "get d/g down", "rmcol c",
	}
	out := runDAVClient(t, dir, strings.Join(script, "\n")+"\n", "cadaver", "http://"+a.gateway.APIAddr()+"/fs/")
	down, err := os.ReadFile(filepath.Join(dir, "down"))
	if err != nil || string(down) != "by cadaver" || strings.Count(out, "succeeded") != len(script)-2 || !strings.Contains(out, "is: blue") {
		t.Errorf("downloaded %q, %v, after\n%s", down, err, out)
	}
	a.expect(t, 404, "alice", "GET", "/fs/hers/dav/c/f", "")
}

func TestRclone(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	a := startCluster(t)
	defer a.openShare(t)()
	for vendor, path := range map[string]string{"owncloud": "/fs/hers/dav/", "other": "/fs/hers/dav:/"} {
		dir, ok := t.TempDir(), succeeds(t)
		password := strings.TrimSpace(runDAVClient(t, dir, "", "rclone", "obscure", "a"))
		config := fmt.Sprintf("[atoll]\ntype = webdav\nurl = http://%s%s\nvendor = %s\nuser = alice\npass = %s\n", a.gateway.APIAddr(), path, vendor, password)
		ok(nil, os.WriteFile(filepath.Join(dir, "config"), []byte(config), 0o600))
		rclone := func(args ...string) string {
			return runDAVClient(t, dir, "", "rclone", append(args, "--config", "config", "--retries", "1", "--quiet")...)
		}
		when := time.Date(2020, 1, 2, 3, 4, 5, 0, time.UTC)
		for i, name := range []string{"empty", "a b/ü 漢字 #?%+&;.txt", "a b/c:/d@e", "gone/large"} {
			name = filepath.Join(dir, "up", name)
			ok(nil, os.MkdirAll(filepath.Dir(name), 0o700))
			ok(nil, os.WriteFile(name, []byte(strings.Repeat("0123456789", i*i*i*20_000)), 0o600))
			ok(nil, os.Chtimes(name, when, when))
		}
		rclone("sync", "up", "atoll:r")
		rclone("copy", "atoll:r", "atoll:copy")
		rclone("move", "atoll:copy", "atoll:moved")
		rclone("check", "--download", "up", "atoll:moved")
		ok(nil, os.RemoveAll(filepath.Join(dir, "up", "gone")))
		rclone("sync", "up", "atoll:r")
		rclone("copy", "atoll:r", "down")
		rclone("check", "up", "down")
		if info, err := os.Stat(filepath.Join(dir, "down", "empty")); err != nil || vendor == "owncloud" && !info.ModTime().Equal(when) {
			t.Errorf("the time was not kept: %v, %v", info, err)
		}
		if out := rclone("about", "--json", "atoll:"); !strings.Contains(out, `"free"`) {
			t.Errorf("rclone about: %s", out)
		}
		rclone("purge", "atoll:r")
		rclone("purge", "atoll:moved")
		a.expect(t, 404, "alice", "PROPFIND", "/fs/hers/dav/r", "", "Depth", "0")
	}
}
