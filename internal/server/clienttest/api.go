package clienttest

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// API connects to the control API as the server's own user.
func API(t *testing.T, s Server) *api.Client {
	t.Helper()
	c, err := virtualtest.NewAPIClient("unix:"+s.Socket(), api.Credential{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// Get fetches a page of the API.
func Get(t *testing.T, s Server, path string) string {
	t.Helper()
	resp, err := API(t, s).Get(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != 200 {
		t.Fatalf("get %s: %d %v %s", path, resp.StatusCode, err, b)
	}
	return string(b)
}

// Token creates a join token.
func Token(t *testing.T, s Server, ttl time.Duration) string {
	t.Helper()
	r, err := s.Control().Cluster.CreateToken(t.Context(), &atollv1.CreateTokenRequest{Ttl: durationpb.New(ttl)})
	if err != nil {
		t.Fatal(err)
	}
	return r.Token
}

// CreateVolume makes a volume of 64 MiB.
func CreateVolume(t *testing.T, s Server, name, cache string) {
	t.Helper()
	_, err := s.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 64 << 20, Cache: cache})
	if err != nil {
		t.Fatal(err)
	}
}

// CreateVersion makes a version through the API.
func CreateVersion(t *testing.T, c *api.Client, name string, media ...string) []*atollv1.Version {
	t.Helper()
	resp, err := c.Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: media, Name: name, Memo: "memo of " + name})
	if err != nil {
		t.Fatal(err)
	}
	return resp.Versions
}

// Diff returns the changed extents of a volume as "first+count" in blocks; "z" marks zeros.
func Diff(t *testing.T, c *api.Client, name, from string) string {
	t.Helper()
	var out []string
	for m, err := range api.Messages(c.Versions.Diff(t.Context(), &atollv1.DiffRequest{Name: name, From: from})) {
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range m.Extents {
			text := fmt.Sprintf("%d+%d", e.Offset>>12, e.Length>>12)
			if e.Zero {
				text += "z"
			}
			out = append(out, text)
		}
	}
	return strings.Join(out, " ")
}

// Move asks a server to hand a medium over, and checks that it is open at its new primary.
func Move(t *testing.T, asked Server, name string, to Server) {
	t.Helper()
	_, err := API(t, asked).Volumes.MoveVolume(t.Context(), &atollv1.MoveVolumeRequest{Name: name, To: to.APIAddr()})
	if err != nil {
		t.Fatalf("move %s: %v", name, err)
	}
	if !IsOpen(to, name) {
		t.Errorf("%s is not open where it was moved to", name)
	}
}

// CheckMedia reads all replicas of the media, and fails the test on any problem.
func CheckMedia(t *testing.T, s Server, names ...string) {
	t.Helper()
	for _, name := range names {
		out, err := s.Control().Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: name, ReadAll: true})
		if err != nil {
			t.Fatal(err)
		}
		if len(out.Problems) > 0 || out.DamagedBytes > 0 || len(out.Unchecked) > 0 {
			t.Errorf("check of %s: %d bytes damaged, problems %q, not checked %q", name, out.DamagedBytes, out.Problems, out.Unchecked)
		}
	}
}

// CreateUsers creates the users alice, bob, carol (an administrator) and open (without a password).
// Alice owns the directory "hers", the volumes "hers/disk" and "disk", and a volume in the trash,
// whose id is returned. Bob has a newer one in the trash, from the same path.
func CreateUsers(t *testing.T, s Server) (trashID string) {
	t.Helper()
	b, ctx := s.Control(), t.Context()
	do := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, u := range []*atollv1.CreateUserRequest{{Name: "alice", Password: "a"}, {Name: "bob", Password: "b"}, {Name: "carol", Password: "c", Admin: true}, {Name: "open"}} {
		_, err := b.Users.CreateUser(ctx, u)
		do(err)
	}
	_, err := b.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "hers", Owner: "alice"})
	do(err)
	for _, name := range []string{"hers/disk", "disk", "old"} {
		_, err := b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20, Owner: "alice"})
		do(err)
	}
	gone, err := b.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "old"})
	do(err)
	_, err = b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "old", SizeBytes: 1 << 20, Owner: "bob"})
	do(err)
	_, err = b.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "old"})
	do(err)
	return gone.Id
}

// UserTLS returns a TLS configuration with a new certificate of the user.
func UserTLS(t *testing.T, s Server, user string) *tls.Config {
	t.Helper()
	c, err := s.Control().Users.CertifyUser(t.Context(), &atollv1.CertifyUserRequest{Name: user})
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair([]byte(c.Certificate), []byte(c.Key))
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(c.Ca))
	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: pool}
}
