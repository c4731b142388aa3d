package nbd_test

import (
	"crypto/tls"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// Over NBD a user reaches what it owns, by its certificate, and nothing else.
func TestDoorCertificates(t *testing.T) {
	s := servertest.New(t, "--nbd", clienttest.FreePort(t), "--nbd-auth", "users")
	defer mustStop(t, s)
	clienttest.CreateUsers(t, s)
	create(t, s, "roots", "")
	b := s.Control()
	if _, err := b.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "ghost", Password: "x"}); err != nil {
		t.Fatal(err)
	}
	alice, bob, carol, ghost := showing(t, s, "alice"), showing(t, s, "bob"), showing(t, s, "carol"), showing(t, s, "ghost")
	if err := s.Env().Catalog.RemoveUser(t.Context(), "ghost"); err != nil {
		t.Fatal(err)
	}
	other, err := pki.NewCA(atoll.UUID{1}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	forged, err := other.IssueUser("alice", time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(forged.Cert, forged.Key)
	if err != nil {
		t.Fatal(err)
	}
	impostor := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: alice.RootCAs}
	nobody := &tls.Config{RootCAs: alice.RootCAs}
	uri := func(scheme, export string) string { return scheme + "://" + s.NBDAddr() + "/" + export }
	for _, c := range []struct {
		who      string
		conf     *tls.Config
		sees     string // lists of exports, without versions
		disk     error  // alice's
		roots    error
		mayWrite bool
	}{
		{"alice", alice, "disk hers/disk", nil, atoll.ErrDenied, true},
		{"bob", bob, "", atoll.ErrDenied, atoll.ErrDenied, false},
		{"carol, an administrator", carol, "disk hers/disk roots", nil, nil, true},
		{"a member", s.Env().Identity.ClientTLS(""), "disk hers/disk roots", nil, nil, true},
		{"a removed user", ghost, "error", atoll.ErrDenied, atoll.ErrDenied, false},
		{"another authority's alice", impostor, "", atoll.ErrDenied, atoll.ErrDenied, false},
		{"nobody", nobody, "", atoll.ErrDenied, atoll.ErrDenied, false},
		{"nobody in plain text", nil, "", atoll.ErrDenied, atoll.ErrDenied, false},
	} {
		scheme, o := "nbds", nbd.DialOptions{TLS: c.conf}
		if c.conf == nil {
			scheme = "nbd"
		}
		list, err := nbd.List(t.Context(), uri(scheme, ""), o)
		var names []string
		for _, e := range list {
			names = append(names, e.Name)
		}
		slices.Sort(names)
		if got := strings.Join(names, " "); err == nil && got != c.sees || (err != nil) != (c.sees == "error") {
			t.Errorf("%s sees %q, %v", c.who, got, err)
		}
		for name, kind := range map[string]error{"disk": c.disk, "roots": c.roots, "none": atoll.ErrNotExist} {
			conn, err := nbd.Dial(t.Context(), uri(scheme, name), o)
			if err == nil {
				err = errors.Join(conn.WriteAt(t.Context(), make([]byte, 4096), 0, false), conn.Close())
			}
			if name == "none" && c.disk != nil { // whoever has no rights learns nothing
				kind = err
			}
			if kind == nil && err != nil || kind != nil && !errors.Is(err, kind) || err == nil && !c.mayWrite {
				t.Errorf("%s opens %s: %v, want %v", c.who, name, err, kind)
			}
			if _, err := nbd.ListContexts(t.Context(), uri(scheme, name), o); (err == nil) != (kind == nil) && name != "none" {
				t.Errorf("%s asks for contexts of %s: %v, want %v", c.who, name, err, kind)
			}
		}
	}
	unix := nbd.Address{Network: "unix", Addr: clienttest.NBDSocket(s), Export: "roots"}.String()
	if conn, err := nbd.Dial(t.Context(), unix, nbd.DialOptions{}); err != nil {
		t.Errorf("the server's user on the socket: %v", err)
	} else if err := conn.Close(); err != nil {
		t.Error(err)
	}
}

// Whoever may use a volume by the API gets an address that opens it, for a time, and
// only it.
func TestDoorKeys(t *testing.T) {
	virtualtest.Run(t, testDoorKeys)
}

func testDoorKeys(t *testing.T) {
	s := servertest.New(t, "--nbd", clienttest.FreePort(t), "--nbd-auth", "users")
	defer mustStop(t, s)
	clienttest.CreateUsers(t, s)
	b, ctx := s.Control(), t.Context()
	as := func(user, password string) *api.Client {
		c, err := virtualtest.NewAPIClient(s.APIAddr(), api.Credential{User: user, Password: password}, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}
	alice, bob := as("alice", "a"), as("bob", "b")
	v, err := alice.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "disk"})
	if err != nil {
		t.Fatal(err)
	}
	if len(v.Urls) != 2 || !strings.HasPrefix(v.Urls[0], "nbd://") {
		t.Fatalf("addresses %q: want TCP first for a user", v.Urls)
	}
	addr, err := nbd.ParseURI(v.Urls[0])
	if err != nil {
		t.Fatal(err)
	}
	try := func(a nbd.Address) error {
		c, err := virtualtest.DialNBD(ctx, a.String(), nbd.DialOptions{})
		if err != nil {
			if _, key, _ := strings.Cut(a.Export, "@@"); key != "" && strings.Contains(err.Error(), key) {
				t.Errorf("the error tells the key: %v", err)
			}
			return err
		}
		return errors.Join(c.ReadAt(ctx, make([]byte, 4096), 0), c.Close())
	}
	if _, err := alice.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"disk"}, Name: "monday"}); err != nil {
		t.Fatal(err)
	}
	rec, err := s.Env().Catalog.MediumByName(ctx, "disk")
	if err != nil {
		t.Fatal(err)
	}
	past := addr
	past.Export = "disk@@" + s.Env().Auth.Keys.Issue(rec, time.Now().Add(-time.Second))
	wrong := addr
	wrong.Export = addr.Export[:len(addr.Export)-1] + "!"
	for _, c := range []struct {
		what string
		addr nbd.Address
		kind error
	}{
		{"as told", addr, nil},
		{"a version", addr.Beside("disk@monday"), nil},
		{"another volume of hers", addr.Beside("hers/disk"), atoll.ErrDenied},
		{"one that is not there", addr.Beside("none"), atoll.ErrDenied},
		{"without the key", nbd.Address{Network: "tcp", Addr: addr.Addr, Export: "disk"}, atoll.ErrDenied},
		{"expired", past, atoll.ErrDenied},
		{"damaged", wrong, atoll.ErrDenied},
		{"an import's id that is none", nbd.Address{Network: "tcp", Addr: addr.Addr, Export: "disk@@0123456789abcdef"}, atoll.ErrDenied},
	} {
		if err := try(c.addr); c.kind == nil && err != nil || !errors.Is(err, c.kind) {
			t.Errorf("%s: %v, want %v", c.what, err, c.kind)
		}
	}
	for _, conn := range s.Exports().Connections() {
		if strings.Contains(conn.Export, "@@") {
			t.Errorf("the list of connections tells a key: %s", conn.Export)
		}
	}
	list, err := alice.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{})
	if err != nil || strings.Contains(list.String(), "@@") {
		t.Errorf("lists tell keys: %v %v", list, err)
	}

	// An import has its own way in.
	in, err := alice.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "disk", From: "monday"})
	if err != nil {
		t.Fatal(err)
	}
	to, err := nbd.ParseURI(in.Urls[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := try(to); err != nil {
		t.Errorf("import: %v", err)
	}
	if _, err := alice.Versions.AbortImport(ctx, &atollv1.AbortImportRequest{Medium: "disk", ImportId: in.ImportId}); err != nil {
		t.Fatal(err)
	}

	if _, err := b.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "disk", Owner: "bob"}); err != nil {
		t.Fatal(err)
	}
	if err := try(addr); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("after the volume got another owner: %v", err)
	}
	if v, err = bob.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "disk"}); err != nil {
		t.Fatal(err)
	}
	if addr, err = nbd.ParseURI(v.Urls[0]); err == nil {
		err = try(addr)
	}
	if err != nil {
		t.Errorf("the new owner: %v", err)
	}
}

// On loopback everyone is served, as long as nothing else is said; a key in a name
// does no harm there.
func TestDoorOpen(t *testing.T) {
	virtualtest.Run(t, testDoorOpen)
}

func testDoorOpen(t *testing.T) {
	s := servertest.New(t, "--nbd", clienttest.FreePort(t))
	defer mustStop(t, s)
	create(t, s, "disk1", "")
	for _, export := range []string{"disk1", "disk1@@" + strings.Repeat("a", auth.KeyText), ""} {
		c, err := virtualtest.DialNBD(t.Context(), nbd.Address{Network: "tcp", Addr: s.NBDAddr(), Export: export}.String(), nbd.DialOptions{})
		if err != nil {
			t.Errorf("%q: %v", export, err)
			continue
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
}
