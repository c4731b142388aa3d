package e2e_test

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api/files"
)

// Mounts of a server and of a client are nosuid and nodev unless root asks otherwise.
func TestMountsGrantNoPrivileges(t *testing.T) {
	t.Parallel()
	needRoot(t)
	s := startServer(t)
	s.atoll("fs", "create", "photos")
	dir := filepath.Join(s.dir, "m")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.try("umount", "--force", dir) })
	const both = unix.ST_NOSUID | unix.ST_NODEV
	for _, how := range []string{"--client=false", "--client"} {
		for _, step := range []struct {
			args []string
			want int64
		}{
			{nil, both},
			{[]string{"--remount", "--flags", "suid"}, unix.ST_NODEV},
			{[]string{"--remount", "--flags", "allow_suid,allow_dev"}, 0},
			{[]string{"--remount", "--flags", "noatime"}, both},
		} {
			s.atoll(append([]string{"mount", "photos", dir, how}, step.args...)...)
			var st unix.Statfs_t
			if err := unix.Statfs(dir, &st); err != nil || st.Flags&both != step.want {
				t.Errorf("mount %s %v: flags %#x, %v; want %#x", how, step.args, st.Flags&both, err, step.want)
			}
		}
		s.atoll("umount", dir)
	}
}

// The server trusts the caller IDs that a mount by files.MountProtocol reports, so a plain user may not have one, even
// of their own file system.
func TestClientMountsAreForAdministrators(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	if r := command(t, s.env, "secret\n", atollPath, "user", "add", "alice", "--strict", "--server", s.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	s.atoll("fs", "create", "photos", "--owner", "alice")
	for upgrade, want := range map[string]int{"": http.StatusOK, files.MountProtocol: http.StatusForbidden} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.api()+files.Address("photos", ""), nil)
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth("alice", "secret")
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", upgrade)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("upgrade to %q: %s, want %d", upgrade, resp.Status, want)
		}
	}
}
