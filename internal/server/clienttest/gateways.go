package clienttest

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/mimei"
)

// NBDSocket returns the default path of a server's socket for NBD.
func NBDSocket(s Server) string { return filepath.Join(filepath.Dir(s.Socket()), "nbd.sock") }

// DialNBD opens a volume at a server's gateway.
func DialNBD(t *testing.T, s Server, name string, contexts ...string) *nbd.Client {
	t.Helper()
	c, err := virtualtest.DialNBD(t.Context(), nbd.Address{Network: "unix", Addr: NBDSocket(s), Export: name}.String(), nbd.DialOptions{Contexts: contexts})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// DialMiMei connects to a server's MiMei gateway.
func DialMiMei(t *testing.T, s Server) *mimei.Client {
	t.Helper()
	c, err := mimei.Dial("unix:"+s.Socket(), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// LoginMiMei logs in as the server's own user, and returns the session's id.
func LoginMiMei(t *testing.T, c *mimei.Client) string {
	t.Helper()
	passport, err := mimei.As[string](c.GetVarByContext("", "context_ppt"))
	if err != nil {
		t.Fatal(err)
	}
	me, err := c.Login(passport)
	if err != nil {
		t.Fatal(err)
	}
	return me.Sid
}

// MountPoint returns a directory that is unmounted after the test, and must then be empty.
func MountPoint(t *testing.T) string {
	dir := t.TempDir()
	t.Cleanup(func() {
		_ = fuse.Clear(dir) // There may be no mount.
		if list, err := os.ReadDir(dir); err != nil || len(list) > 0 {
			t.Errorf("below the mount there are %v, %v", list, err)
		}
	})
	return dir
}

// Mount mounts a path of a file system on dir, and returns dir.
func Mount(t *testing.T, s Server, name, path, dir string) string {
	t.Helper()
	if _, err := s.Control().Mounts.Mount(t.Context(), &atollv1.MountRequest{Name: name, Path: path, Dir: dir}); err != nil {
		t.Fatal(err)
	}
	return dir
}

// WriteSynced creates a file and syncs it.
func WriteSynced(name string, text []byte) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	return errors.Join(err, f.Sync(), f.Close())
}

// Send makes an HTTP request as a user, whose password is its first letter.
func Send(t *testing.T, s Server, user, method, path, body string, headers ...string) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+s.APIAddr()+path, strings.NewReader(body))
	Succeeds(t)(r, err)
	if user != "" {
		r.SetBasicAuth(user, user[:1])
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	resp, err := (&http.Transport{DialContext: virtualtest.DialContext, DisableKeepAlives: true}).RoundTrip(r)
	Succeeds(t)(resp, err)
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return resp.StatusCode, ""
	}
	text, err := io.ReadAll(resp.Body)
	Succeeds(t)(text, err)
	return resp.StatusCode, string(text)
}

// DialAttachment makes one NBD connection of an attachment. Its volume defaults to the named one.
func DialAttachment(t *testing.T, s Server, name string, at nbd.Attachment) (*nbd.Client, error) {
	t.Helper()
	at.Volume = cmp.Or(at.Volume, MediumID(t, s, name))
	c, err := virtualtest.DialNBD(t.Context(), nbd.Address{Network: "unix", Addr: NBDSocket(s), Export: name}.String(), nbd.DialOptions{Attachment: &at})
	if err == nil {
		t.Cleanup(func() { _ = c.Close() })
	}
	return c, err
}
