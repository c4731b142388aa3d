package server

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// connectedUser has a connection of each kind to a server that is not the primary of its media.
type connectedUser struct {
	api                  *api.Client
	monitor              *redisClient
	download             io.Reader
	mount                net.Conn
	keyed                []string // The API and Curve's gateway have each given one address.
	byKey, byCertificate *nbd.Client
}

func dialNBDUntilCleanup(t *testing.T, uri string, conf *tls.Config) (*nbd.Client, error) {
	c, err := virtualtest.DialNBD(t.Context(), uri, nbd.DialOptions{TLS: conf})
	if err == nil {
		t.Cleanup(func() { _ = c.Close() })
	}
	return c, err
}

func connectUser(t *testing.T, primary, gateway *Server, q *atollv1.CreateUserRequest) (u connectedUser) {
	ctx, ok := t.Context(), succeeds(t)
	owner, disk, tree := q.Name, q.Name+"-disk", q.Name+"-files"
	if q.Admin {
		owner = "root"
	}
	q.Password = "old"
	ok(primary.control.Users.CreateUser(ctx, q))
	ok(primary.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: disk, SizeBytes: 1 << 20, Owner: owner}))
	ok(primary.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: tree, Kind: "fs", Owner: owner}))
	ok(primary.control.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: disk, Open: true}))
	ok(primary.control.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: tree, Open: true}))
	u.api, u.monitor = loginAt(t, gateway, q.Name, "old"), dialRedis(t, gateway)
	u.monitor.want("+OK", "AUTH "+q.Name+" old")
	u.monitor.want("+OK", "MONITOR")

	v, err := u.api.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: disk})
	noError(t, err)
	if !q.Admin {
		forCurve, err := gateway.env.Control.As(auth.Principal{Name: q.Name}).Volume(ctx, disk, false)
		noError(t, err)
		v.Urls = append(v.Urls, forCurve.Urls...)
	}
	u.keyed = slices.DeleteFunc(v.Urls, func(uri string) bool { return !strings.HasPrefix(uri, "nbd://") })
	for _, uri := range u.keyed {
		u.byKey, err = dialNBDUntilCleanup(t, uri, nil)
		noError(t, err)
	}
	u.byCertificate, err = dialNBDUntilCleanup(t, "nbds://"+gateway.NBDAddr()+"/"+disk, showing(t, primary, q.Name))
	noError(t, err)

	sparse := map[string][]string{"Content-Range": {fmt.Sprintf("bytes %d-%[1]d/*", 1<<30)}}
	reply, err := u.api.Do(ctx, "PATCH", files.Address(tree, "large"), sparse, strings.NewReader("x"), 1)
	noError(t, err)
	noError(t, reply.Body.Close())
	reply, err = u.api.Do(ctx, "GET", files.Address(tree, "large"), nil, nil, 0)
	noError(t, err)
	t.Cleanup(func() { _ = reply.Body.Close() })
	u.download = reply.Body
	u.mount, err = u.api.Switch(ctx, files.Address(tree, "")+"?uid=1&gid=1", files.UserMountProtocol)
	noError(t, err)
	t.Cleanup(func() { _ = u.mount.Close() })
	return u
}

// closedWithin reports whether the server closes a connection in time.
func closedWithin(c net.Conn, limit time.Duration) bool {
	_ = c.SetDeadline(time.Now().Add(limit))
	_, err := io.Copy(io.Discard, c)
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

func readsBlock(t *testing.T, c *nbd.Client) bool {
	return c.ReadAt(t.Context(), make([]byte, 4096), 0) == nil
}

// awaitLogout waits until all access that the user's password has granted has ended.
func (u connectedUser) awaitLogout(t *testing.T) {
	t.Helper()
	if !closedWithin(u.monitor, patience) || !closedWithin(u.mount, patience) {
		t.Fatal("MONITOR or the mount goes on")
	}
	if _, err := io.Copy(io.Discard, u.download); err == nil {
		t.Error("the download goes on")
	}
	eventually(t, "NBD by key ends", func() bool { return !readsBlock(t, u.byKey) })
	for _, uri := range u.keyed {
		want(t, errorOf(dialNBDUntilCleanup(t, uri, nil)), atoll.ErrDenied)
	}
}

func TestAccessEnds(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testAccessEnds)
}

func testAccessEnds(t *testing.T) {
	serve := func(args ...string) *Server {
		cfg := testConfig(t, testDir(t), append(args, "--nbd", freePort(t), "--nbd-auth", "users", "--redis-auth", "users", "--memory", "512M")...)
		cfg.Redis = "127.0.0.1:0"
		return start(t, cfg, Options{})
	}
	primary := serve()
	gateway := serve("--roles", "gateway", "--join", primary.cfg.Listen, "--token", token(t, primary, 0))
	ctx, root := t.Context(), primary.control
	succeeds(t)(root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bystander", Password: "b"}))
	bystander := dialRedis(t, primary)
	bystander.want("-NOAUTH Authentication required.", "SET k v")
	bystander.want("+OK", "AUTH bystander b")
	bystander.want("+OK", "SET k v")

	t.Run("removal", func(t *testing.T) {
		u := connectUser(t, primary, gateway, &atollv1.CreateUserRequest{Name: "gone", Admin: true})
		issued, err := u.api.ConsoleCode(ctx)
		code := issued.Code
		noError(t, err)
		body := fmt.Sprintf(`{"code":%q}`, code)
		reply, err := u.api.Do(ctx, "POST", "/console/login", nil, strings.NewReader(body), int64(len(body)))
		noError(t, err)
		var session struct{ Token string }
		noError(t, errors.Join(json.NewDecoder(reply.Body).Decode(&session), reply.Body.Close()))
		console, err := virtualtest.NewAPIClient(gateway.APIAddr(), api.Credential{Token: session.Token}, nil)
		noError(t, err)
		defer console.Close()
		succeeds(t)(console.Users.ListUsers(ctx, &atollv1.ListUsersRequest{}))

		succeeds(t)(root.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "gone"}))
		u.awaitLogout(t)
		want(t, errorOf(console.Users.ListUsers(ctx, &atollv1.ListUsersRequest{})), atoll.ErrDenied)
	})
	t.Run("demotion", func(t *testing.T) {
		u := connectUser(t, primary, gateway, &atollv1.CreateUserRequest{Name: "ops", Admin: true})
		for _, s := range []*Server{primary, gateway} {
			c := dialRedis(t, s)
			c.want("+OK", "AUTH ops old")
			c.want("+OK", "SELECT bystander/db0")
			c.want("v", "GET k")
		}
		succeeds(t)(root.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "ops", Admin: new(false)}))
		u.awaitLogout(t)
		eventually(t, "NBD by certificate ends", func() bool { return !readsBlock(t, u.byCertificate) })
		for _, s := range []*Server{primary, gateway} {
			eventually(t, "a new login does not find the database open", func() bool {
				c := dialRedis(t, s)
				defer c.Close()
				_ = c.SetDeadline(time.Now().Add(patience))
				fmt.Fprint(c, "AUTH ops old\r\nMULTI\r\nSELECT bystander/db0\r\nGET k\r\nEXEC\r\nQUIT\r\n")
				replies, _ := io.ReadAll(c)
				return strings.Contains(string(replies), "NOPERM")
			})
		}
	})
	t.Run("new password", func(t *testing.T) {
		u := connectUser(t, primary, gateway, &atollv1.CreateUserRequest{Name: "alice"})
		succeeds(t)(u.api.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "alice", Password: new("new")}))
		u.awaitLogout(t)
		if !readsBlock(t, u.byCertificate) {
			t.Error("a certificate's connection has ended with the password")
		}
	})
	t.Run("driver", func(t *testing.T) {
		u := connectUser(t, primary, gateway, &atollv1.CreateUserRequest{Name: "csi", Directory: "csi"})
		succeeds(t)(root.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "csi", Password: new("new")}))
		if !closedWithin(u.monitor, patience) {
			t.Error("MONITOR goes on")
		}
		if closedWithin(u.mount, 100*time.Millisecond) || !readsBlock(t, u.byKey) {
			t.Error("the mount or the volume has ended with the password")
		}
		succeeds(t)(dialNBDUntilCleanup(t, u.keyed[0], nil))
		succeeds(t)(root.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "csi"}))
		u.awaitLogout(t)
	})
	bystander.want("v", "GET k")
}

func TestRedisLoginOnLoopback(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRedisLoginOnLoopback)
}

func testRedisLoginOnLoopback(t *testing.T) {
	cfg := testConfig(t, testDir(t), "--nbd", freePort(t), "--nbd-auth", "open", "--curve-auth", "trust")
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, Options{})
	succeeds(t)(s.control.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "alice", Password: "a"}))
	c := dialRedis(t, s)
	c.want("+OK", "SET k root")
	c.want("-WRONGPASS invalid username-password pair or user is disabled.", "AUTH alice wrong")
	c.want("-NOAUTH Authentication required.", "SET k hers")
	c.want("+OK", "AUTH alice a")
	c.want("+OK", "SET k hers")
	c.want("+OK", "AUTH default anything")
	c.want("root", "GET k")

	found, err := loginAt(t, s, "alice", "a").Cluster.Diagnose(t.Context(), &atollv1.DiagnoseRequest{})
	noError(t, err)
	for _, flag := range []string{"--nbd-auth users", "--curve-auth strict"} {
		if !strings.Contains(found.String(), flag) {
			t.Errorf("doctor does not suggest %s: %v", flag, found)
		}
	}
}
