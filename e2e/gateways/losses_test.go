package gateways_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// ground is why a user has access to a medium.
type ground int

const (
	byGrant ground = iota
	byDirectoryGrant
	asOwner
	asAdministrator
)

// loss is a way to lose access. It sets one of the two functions.
type loss struct {
	ground ground
	// once changes a user or the owner's directory.
	once func(*testing.T, *scene)
	// each changes the medium of one gateway. It is repeated until it succeeds.
	each func(context.Context, *scene, *holding) error
	// keepsReading says that only writing ends.
	keepsReading bool
	// needsUnused says that the change is refused for a medium with clients, so they use its version.
	needsUnused bool
	// spares names the gateways whose credential the change leaves valid, and only those that it ends.
	spares, only []string
}

// losses lists the ways to lose access.
func losses() map[string]loss {
	setGrant := func(access string) func(context.Context, *scene, *holding) error {
		return func(ctx context.Context, s *scene, h *holding) error {
			_, err := s.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: h.medium, User: s.user.name, Access: access})
			return err
		}
	}
	chown := func(ctx context.Context, s *scene, h *holding) error {
		_, err := s.root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: h.medium, Owner: s.c.other.name})
		return err
	}
	removeUser := func(t *testing.T, s *scene) {
		must(t, s.root.Users.DeleteUser, &atollv1.DeleteUserRequest{Name: s.user.name})
	}
	return map[string]loss{
		"grant withdrawn":           {each: setGrant("none")},
		"grant lowered":             {each: setGrant("read"), keepsReading: true},
		"own medium given away":     {ground: asOwner, each: chown},
		"granted medium given away": {each: chown},
		"shared medium given away":  {ground: byDirectoryGrant, each: chown},
		"directory's grant withdrawn": {ground: byDirectoryGrant, once: func(t *testing.T, s *scene) {
			must(t, s.root.Names.SetGrant, &atollv1.SetGrantRequest{Path: s.owner.name, User: s.user.name, Access: "none"})
		}},
		"directory given away": {ground: byDirectoryGrant, once: func(t *testing.T, s *scene) {
			must(t, s.root.Names.ChangeOwner, &atollv1.ChangeOwnerRequest{Path: s.owner.name, Owner: s.c.other.name})
		}},
		"moved out of the directory": {ground: byDirectoryGrant, needsUnused: true, each: func(ctx context.Context, s *scene, h *holding) error {
			to := strings.ReplaceAll(h.medium, "/", "-")
			_, err := s.root.Names.Rename(ctx, &atollv1.RenameRequest{From: h.medium, To: to})
			if err == nil {
				h.medium = to
			}
			return err
		}},
		"moved to the trash": {needsUnused: true, each: func(ctx context.Context, s *scene, h *holding) error {
			_, err := s.root.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: h.medium})
			return err
		}},
		"user removed": {ground: asOwner, once: removeUser},
		"user replaced by a namesake": {once: func(t *testing.T, s *scene) {
			removeUser(t, s)
			must(t, s.root.Names.RemoveDirectory, &atollv1.RemoveDirectoryRequest{Path: s.user.name})
			must(t, s.root.Users.CreateUser, &atollv1.CreateUserRequest{Name: s.user.name, Password: s.user.password})
		}},
		"grantor removed": {once: func(t *testing.T, s *scene) {
			must(t, s.root.Users.DeleteUser, &atollv1.DeleteUserRequest{Name: s.owner.name})
		}},
		"administrator demoted": {ground: asAdministrator, once: func(t *testing.T, s *scene) {
			must(t, s.root.Users.UpdateUser, &atollv1.UpdateUserRequest{Name: s.user.name, Admin: new(bool)})
		}},
		"new password": {ground: asOwner, spares: []string{"nbd", "s3"}, once: func(t *testing.T, s *scene) {
			password := "another " + s.user.password
			must(t, s.root.Users.UpdateUser, &atollv1.UpdateUserRequest{Name: s.user.name, Password: &password})
		}},
		"access key revoked": {ground: asOwner, only: []string{"s3"}, once: func(t *testing.T, s *scene) {
			must(t, s.root.S3.RevokeAccessKey, &atollv1.RevokeAccessKeyRequest{Id: s.user.accessKey.Key.Id})
		}},
		"certificate revoked": {ground: asOwner, only: []string{"nbd"}, once: func(t *testing.T, s *scene) {
			must(t, s.root.Members.RevokeCertificate, &atollv1.RevokeCertificateRequest{Name: s.user.name})
		}},
	}
}

// scene is one loss with its own users and media.
type scene struct {
	loss
	c           *cluster
	root        *api.Client
	owner, user user // The user loses access to the owner's media, and may be the owner.
}

// holding is what the user has open at one gateway.
type holding struct {
	driver
	name, medium string
	clients      []client
}

// Every gateway meets every way to lose access, with connections at the primary and at another server.
func TestEveryLossEndsAccess(t *testing.T) {
	tiertest.Extended(t)
	if os.Getenv(entryProgram)+os.Getenv(primaryProgram) != "" {
		tiertest.NotApplicable(t, "other programs let connections outlast some losses")
	}
	c, n := startCluster(t), 0
	var wg sync.WaitGroup
	slots := make(chan struct{}, 4)
	for name, l := range losses() {
		n++
		s := &scene{loss: l, c: c, root: c.store.root, owner: c.addUserWithKey(t, fmt.Sprint("owner", n))}
		if s.user = s.owner; l.ground != asOwner {
			s.user = c.addUserWithKey(t, fmt.Sprint("user", n))
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			t.Run(name, s.play)
		})
	}
	wg.Wait()
}

func (s *scene) play(t *testing.T) {
	var all []*holding
	for name, d := range drivers() {
		h := &holding{driver: d, name: name, medium: s.owner.name + "/" + name}
		if d.traits().bucket {
			h.medium = s.owner.name + "-" + name
		}
		// A bucket is in no directory, and Curve knows no administrator but root.
		if s.ground == byDirectoryGrant && d.traits().bucket || s.ground == asAdministrator && name == "curve" {
			continue
		}
		all = append(all, h)
		t.Cleanup(h.disconnect)
	}
	step := func(name string, fn func(*testing.T, *holding)) {
		var wg sync.WaitGroup
		for _, h := range all {
			wg.Go(func() { t.Run(name+"/"+h.name, func(t *testing.T) { fn(t, h) }) })
		}
		if wg.Wait(); t.Failed() {
			t.FailNow()
		}
	}
	switch s.ground {
	case byDirectoryGrant:
		must(t, s.root.Names.SetGrant, &atollv1.SetGrantRequest{Path: s.owner.name, User: s.user.name, Access: "write"})
	case asAdministrator:
		admin := true
		must(t, s.root.Users.UpdateUser, &atollv1.UpdateUserRequest{Name: s.user.name, Admin: &admin})
	}
	step("connect", s.prepare)
	if s.once != nil {
		s.once(t, s)
	}
	step("lose", s.awaitEnd)
	step("keep", s.wantRest)
}

// sceneValue is in every medium of a scene.
const sceneValue = valuePrefix + "scene"

// prepare creates a gateway's medium, and connects the user to it.
func (s *scene) prepare(t *testing.T, h *holding) {
	s.c.create(t, s.owner, h.traits().kind, h.medium)
	if h.traits().bucket {
		s.c.enableS3(t, h.medium)
	}
	s.c.move(t, h.medium, s.c.a)
	if err := bounded(t, "fill", func(ctx context.Context) error { return h.fill(ctx, s.target(h, s.c.a, s.owner)) }); err != nil {
		t.Fatal(err)
	}
	must(t, s.root.Versions.CreateVersion, &atollv1.CreateVersionRequest{Media: []string{h.medium}})
	if s.ground == byGrant {
		must(t, s.root.Names.SetGrant, &atollv1.SetGrantRequest{Path: h.medium, User: s.user.name, Access: "write"})
	}
	suffix, hasVersions := map[string]string{"nbd": "@1", "redis": "@1", "files": "@1", "mount": "@1", "s3": api.BucketVersionSeparator + "1"}[h.name]
	for _, server := range []*server{s.c.entry, s.c.a} {
		at := s.target(h, server, s.user)
		if s.needsUnused {
			at.medium += suffix
		}
		if err := bounded(t, "connect", func(ctx context.Context) error { return h.connect(ctx, at, !s.needsUnused) }); err != nil {
			t.Fatalf("at server %s: %v", server.name, err)
		}
	}
	if s.needsUnused && !hasVersions {
		h.disconnect()
	}
}

func (s *scene) target(h *holding, at *server, u user) target {
	return target{server: at, user: u, owner: s.owner, medium: h.medium, dir: s.c.dir}
}

func (s *scene) spared(h *holding) bool {
	return slices.Contains(s.spares, h.name) || s.only != nil && !slices.Contains(s.only, h.name)
}

// awaitEnd waits until the old connections have lost their access, and new ones get none.
func (s *scene) awaitEnd(t *testing.T, h *holding) {
	if s.each != nil {
		eventually(t, "make the change", func(ctx context.Context) error { return s.each(ctx, s, h) })
	}
	if s.spared(h) {
		return
	}
	lost := func(ctx context.Context, c client) error {
		if !s.keepsReading && wantValue(ctx, c) == nil || !s.needsUnused && c.put(ctx, sceneValue) == nil {
			return fmt.Errorf("a %T still has access", c)
		}
		return nil
	}
	for _, c := range h.clients {
		eventually(t, "end an old connection", func(ctx context.Context) error { return lost(ctx, c) })
	}
	if !s.keepsReading && !s.needsUnused && s.only == nil {
		s.awaitUnused(t, h)
	}
	h.disconnect()
	for _, server := range []*server{s.c.entry, s.c.a} {
		eventually(t, "refuse a new connection at server "+server.name, func(ctx context.Context) error {
			c, err := h.dialContents(ctx, s.target(h, server, s.user))
			if err != nil {
				return nil
			}
			defer c.close()
			return lost(ctx, c)
		})
	}
}

// awaitUnused waits until the clients that have lost their access no longer keep the medium in use.
func (s *scene) awaitUnused(t *testing.T, h *holding) {
	for _, names := range [][2]string{{h.medium, h.medium + "-renamed"}, {h.medium + "-renamed", h.medium}} {
		eventually(t, "rename "+names[0], func(ctx context.Context) error {
			_, err := s.root.Names.Rename(ctx, &atollv1.RenameRequest{From: names[0], To: names[1]})
			return err
		})
	}
}

// wantRest checks the access that the loss leaves. The other gateways have shown that the servers know of it.
func (s *scene) wantRest(t *testing.T, h *holding) {
	if !s.spared(h) && !s.keepsReading {
		return
	}
	err := bounded(t, "read", func(ctx context.Context) (err error) {
		for _, c := range h.clients {
			err = errors.Join(err, wantValue(ctx, c))
		}
		return errors.Join(err, h.connect(ctx, s.target(h, s.c.entry, s.user), !s.keepsReading))
	})
	if err != nil {
		t.Error(err)
	}
}

func wantValue(ctx context.Context, c client) error {
	got, err := c.get(ctx)
	if err == nil && got != sceneValue {
		err = fmt.Errorf("read %q, want %q", got, sceneValue)
	}
	return err
}

func (h *holding) dialContents(ctx context.Context, at target) (client, error) {
	if special, is := h.driver.(contentsDriver); is {
		return special.dialContents(ctx, at)
	}
	return h.dial(ctx, at)
}

// fill stores the value. A file system also gets the large file.
func (h *holding) fill(ctx context.Context, at target) error {
	if h.traits().kind == "fs" {
		_, err := outcome(at.request(ctx, http.MethodPatch, files.Address(at.medium, largeFile), "x", "Content-Range", fmt.Sprintf("bytes %d-%[1]d/*", largeSize)))
		return errors.Join(err, filesClient{at}.put(ctx, sceneValue))
	}
	c, err := h.dialContents(ctx, at)
	if err != nil {
		return err
	}
	defer c.close()
	return c.put(ctx, sceneValue)
}

// connect adds a client that works, and a running download if the gateway has no connections.
func (h *holding) connect(ctx context.Context, at target, writes bool) error {
	c, err := h.dialContents(ctx, at)
	if err != nil {
		return err
	}
	h.clients = append(h.clients, c)
	if err = wantValue(ctx, c); err == nil && writes {
		err = c.put(ctx, sceneValue)
	}
	d, downloads := h.driver.(downloadDriver)
	if err != nil || !downloads {
		return err
	}
	r, err := d.downloadRequest(context.WithoutCancel(ctx), at) // The download outlasts the step.
	if err != nil {
		return err
	}
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	h.clients = append(h.clients, download{reply.Body})
	return wantValue(ctx, download{reply.Body})
}

func (h *holding) disconnect() {
	for _, c := range h.clients {
		c.close()
	}
	h.clients = nil
}

// largeFile is sparse, and so large that no download of it ends within a test.
const (
	largeFile       = "large"
	largeSize int64 = 1 << 40
)

// downloadDriver is a driver whose clients keep access only during a request.
type downloadDriver interface {
	downloadRequest(ctx context.Context, at target) (*http.Request, error)
}

func (filesDriver) downloadRequest(ctx context.Context, at target) (*http.Request, error) {
	return at.newRequest(ctx, http.MethodGet, files.Address(at.medium, largeFile), "")
}

func (s3Driver) downloadRequest(ctx context.Context, at target) (*http.Request, error) {
	return at.s3Request(ctx, http.MethodGet, at.medium+"/"+largeFile, "")
}

// download is a running download of largeFile. It has the scene's value while data arrives.
type download struct{ body io.ReadCloser }

func (download) put(context.Context, string) error { return errors.ErrUnsupported }

func (d download) get(context.Context) (string, error) {
	_, err := io.CopyN(io.Discard, d.body, 256<<10)
	return sceneValue, err
}

func (d download) close() { _ = d.body.Close() }
