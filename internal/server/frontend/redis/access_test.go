package redis_test

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	sharedDB    = "team/d"
	replyDenied = "-NOPERM this user has no permissions for that"
)

// sharing is a cluster with the users alice, bob and carol. Alice owns sharedDB and its directory.
type sharing struct {
	t                *testing.T
	primary, gateway *server.Server
	ok               func(any, error)
}

func startSharing(t *testing.T) *sharing {
	s := &sharing{t: t, ok: clienttest.Succeeds(t)}
	s.primary, s.gateway = servertest.Pair(t)
	for _, user := range []string{"alice", "bob", "carol"} {
		s.addUser(user)
	}
	s.ok(s.primary.Control().Names.MakeDirectory(t.Context(), &atollv1.MakeDirectoryRequest{Path: "team", Owner: "alice"}))
	s.ok(s.primary.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: sharedDB, Kind: "db", Owner: "alice"}))
	moveTo(t, s.primary, sharedDB, s.primary)
	return s
}

func (s *sharing) addUser(name string) {
	s.t.Helper()
	s.ok(s.primary.Control().Users.CreateUser(s.t.Context(), &atollv1.CreateUserRequest{Name: name, Password: "secret"}))
}

func (s *sharing) grant(path, user, access string) {
	s.t.Helper()
	s.ok(s.primary.Control().Names.SetGrant(s.t.Context(), &atollv1.SetGrantRequest{Path: path, User: user, Access: access}))
}

func (s *sharing) chown(path, owner string) {
	s.t.Helper()
	s.ok(s.primary.Control().Names.ChangeOwner(s.t.Context(), &atollv1.ChangeOwnerRequest{Path: path, Owner: owner}))
}

func (s *sharing) rename(from, to string) {
	s.t.Helper()
	s.ok(s.primary.Control().Names.Rename(s.t.Context(), &atollv1.RenameRequest{From: from, To: to}))
}

func (s *sharing) enableEvents() {
	s.t.Helper()
	dialRedis(s.t, s.primary).want("+OK", "CONFIG SET notify-keyspace-events KA")
}

// login connects as USER or USER@@DATABASE.
func (s *sharing) login(at *server.Server, name string) *redisClient {
	s.t.Helper()
	c := dialRedis(s.t, at)
	c.want("+OK", "AUTH "+name+" secret")
	return c
}

// use logs in to a database, and reads from it.
func (s *sharing) use(at *server.Server, user, database string) *redisClient {
	s.t.Helper()
	c := s.login(at, user+"@@"+database)
	c.want(":0", "EXISTS missing")
	return c
}

// subscribe connects a user who listens to all keyspace events.
func (s *sharing) subscribe(at *server.Server, user string) *redisClient {
	s.t.Helper()
	c := s.login(at, user)
	c.wantFlat("psubscribe __key* :1", "PSUBSCRIBE __key*")
	return c
}

// wantEvents requires that a user's subscriber has got the events of exactly these keys.
func (s *sharing) wantEvents(user string, subscriber *redisClient, want ...string) {
	s.t.Helper()
	s.login(s.primary, user).flat("PUBLISH __key:end marker") // This message follows all earlier events.
	var got []string
	for {
		_, message, found := strings.Cut(subscriber.flatReply(), ":")
		key, _, _ := strings.Cut(message, " ")
		if !found || key == "end" {
			break
		}
		got = append(got, key)
	}
	if strings.Join(got, " ") != strings.Join(want, " ") {
		s.t.Errorf("%s has got events of %q, want %q", user, got, want)
	}
}

// wantClosed waits until the server closes the connection without another reply.
func (c *redisClient) wantClosed() {
	c.T.Helper()
	clienttest.NoError(c.T, c.SetDeadline(time.Now().Add(virtualtest.Limit(2*time.Second, patience))))
	if rest, err := io.ReadAll(c.Reader); errors.Is(err, os.ErrDeadlineExceeded) || len(rest) > 0 {
		c.T.Errorf("the connection was not closed, or has got %q: %v", rest, err)
	}
}

func TestChownEndsAccess(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testChownEndsAccess)
}

func testChownEndsAccess(t *testing.T) {
	s := startSharing(t)
	s.enableEvents()
	s.grant("team", "bob", "read")
	s.ok(s.primary.Control().Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{sharedDB}}))
	owner, forwarded := s.use(s.primary, "alice", sharedDB), s.use(s.gateway, "alice", sharedDB)
	reader, version := s.use(s.primary, "bob", sharedDB), s.use(s.gateway, "bob", sharedDB+"@1")
	subscriber, root := s.subscribe(s.gateway, "alice"), dialRedis(t, s.primary)
	root.want("+OK", "SELECT "+sharedDB)
	root.want(":0", "EXISTS missing")

	s.chown(sharedDB, "carol")
	for _, c := range []*redisClient{owner, forwarded, reader, version} {
		c.wantClosed()
	}
	s.use(s.gateway, "carol", sharedDB).want("+OK", "SET k hers")
	for _, at := range []*server.Server{s.primary, s.gateway} {
		s.login(at, "alice@@"+sharedDB).want(replyDenied, "SET k mine")
		s.login(at, "bob@@"+sharedDB).want(replyDenied, "GET k")
	}
	s.wantEvents("alice", subscriber)
	root.want("hers", "GET k") // An administrator's access does not depend on the owner.
}

// A version stays open through a rename, which may take it out of a shared directory.
func TestRenameEndsAccessToVersions(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRenameEndsAccessToVersions)
}

func testRenameEndsAccessToVersions(t *testing.T) {
	s := startSharing(t)
	s.grant("team", "bob", "read")
	s.ok(s.primary.Control().Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{sharedDB}}))
	owner, reader := s.use(s.primary, "alice", sharedDB+"@1"), s.use(s.primary, "bob", sharedDB+"@1")
	s.rename(sharedDB, "private")
	reader.wantClosed()
	owner.want(":0", "EXISTS missing")
}

func TestEventsEndWithAccess(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testEventsEndWithAccess)
}

func testEventsEndWithAccess(t *testing.T) {
	s := startSharing(t)
	s.enableEvents()
	owner := s.use(s.primary, "alice", sharedDB)
	for _, at := range []*server.Server{s.primary, s.gateway} {
		s.grant(sharedDB, "bob", "read")
		reader, subscriber := s.use(s.primary, "bob", sharedDB), s.subscribe(at, "bob")
		owner.want("+OK", "SET shared 1")
		s.wantEvents("bob", subscriber, "shared")

		s.grant(sharedDB, "bob", "none")
		reader.wantClosed()
		later := s.subscribe(at, "bob")
		owner.want("+OK", "SET private 1")
		s.wantEvents("bob", later)
		s.wantEvents("bob", subscriber)
	}

	s.grant(sharedDB, "bob", "read")
	reader := s.use(s.primary, "bob", sharedDB)
	s.ok(s.primary.Control().Users.DeleteUser(t.Context(), &atollv1.DeleteUserRequest{Name: "bob"}))
	reader.wantClosed()
	s.addUser("bob")
	namesake := s.subscribe(s.primary, "bob")
	owner.want("+OK", "SET private 2")
	s.wantEvents("bob", namesake)
}

func TestTrackingEndsWithAccess(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testTrackingEndsWithAccess)
}

func testTrackingEndsWithAccess(t *testing.T) {
	s := startSharing(t)
	s.grant(sharedDB, "bob", "read")
	owner, reader, tracker := s.use(s.primary, "alice", sharedDB), s.use(s.primary, "bob", sharedDB), s.login(s.primary, "bob")
	tracker.send("HELLO 3\r\nSELECT " + sharedDB + "\r\nCLIENT TRACKING ON BCAST\r\nEXISTS missing")
	tracker.until(":0")
	tracker.want("+OK", "SELECT "+sharedDB) // The client now tracks a database that it has not used since it selected it.

	s.grant(sharedDB, "bob", "none")
	reader.wantClosed()
	owner.want("+OK", "SET private 1")
	tracker.send("QUIT")
	if rest, err := io.ReadAll(tracker.Reader); err != nil || strings.Contains(string(rest), "private") {
		t.Errorf("bob has got %q: %v", rest, err)
	}
}

// Another connection of the same user opens the database for reading before the server has noticed the change.
func TestLoweredGrantEndsBlockedWriters(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testLoweredGrantEndsBlockedWriters)
}

func testLoweredGrantEndsBlockedWriters(t *testing.T) {
	s := startSharing(t)
	s.grant(sharedDB, "bob", "write")
	blocked, other := s.use(s.primary, "bob", sharedDB), s.login(s.primary, "bob")
	blocked.send("BLPOP queue 0")
	eventually(t, "the client blocks", func() bool { return strings.Contains(other.flat("CLIENT LIST"), "flags=b") })
	s.grant(sharedDB, "bob", "read")
	other.want("+OK", "SELECT "+sharedDB)
	blocked.wantClosed()
}

func TestEventsDoNotKeepADatabaseInUse(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testEventsDoNotKeepADatabaseInUse)
}

func testEventsDoNotKeepADatabaseInUse(t *testing.T) {
	s := startSharing(t)
	s.enableEvents()
	quit := func(c *redisClient) {
		c.want("+OK", "QUIT")
		c.wantClosed()
	}
	root, subscriber := dialRedis(t, s.primary), s.subscribe(s.primary, "alice")
	root.want("+OK", "SET k 1")
	quit(root)
	quit(s.use(s.primary, "alice", sharedDB))

	s.rename("db0", "renamed")
	root = dialRedis(t, s.primary)
	root.want("+OK", "SELECT "+sharedDB)
	root.want("+OK", "SET k 1")
	s.wantEvents("alice", subscriber, "k") // The rename has released no other database.
	quit(root)
	s.ok(s.primary.Control().Trash.MoveToTrash(t.Context(), &atollv1.MoveToTrashRequest{Name: sharedDB}))
}

func TestReadersTransactionMovesNoPrimary(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testReadersTransactionMovesNoPrimary)
}

func testReadersTransactionMovesNoPrimary(t *testing.T) {
	s := startSharing(t)
	const second, own = "team/e", "bobs"
	for name, owner := range map[string]string{second: "alice", own: "bob"} {
		s.ok(s.primary.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: "db", Owner: owner}))
	}
	s.grant("team", "bob", "read")
	for _, at := range [][2]*server.Server{{s.primary, s.gateway}, {s.gateway, s.primary}} {
		moveTo(t, s.primary, sharedDB, at[0])
		moveTo(t, s.primary, second, at[1])
		moveTo(t, s.primary, own, at[1])
		for other, want := range map[string]string{second: "-EXECABORT", own: ":0 +OK :0"} { // Bob's own database comes to Alice's.
			c := s.login(s.primary, "bob")
			c.want("+OK", "SELECT "+sharedDB)
			c.want("+OK", "MULTI")
			for _, command := range []string{"EXISTS key", "SELECT " + other, "EXISTS key"} {
				c.want("+QUEUED", command)
			}
			if got := c.flat("EXEC"); !strings.HasPrefix(got, want) {
				t.Errorf("EXEC with %s: %s", other, got)
			}
		}
		if !clienttest.IsOpen(at[0], sharedDB) || !clienttest.IsOpen(at[1], second) {
			t.Error("a reader has moved a database")
		}
	}
}
