package auth_test

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// accessEndsWithin is the manual's promise.
const accessEndsWithin = 2 * time.Second

// link is a client's connection to a medium.
type link interface {
	reads() bool
	writes() bool
	Close() error
}

// connection is a link with what the model knows of it.
type connection struct {
	link
	what    string
	user    *account
	was     account // This is the user when it connected.
	medium  *object
	path    string
	version bool
	level   level // The user had this level when it connected.
	changed bool  // The user's level or role, or the medium's path, has changed since.
}

// loggedIn reports whether the credential with which the connection began still holds. NBD's is a certificate.
func (c *connection) loggedIn() bool {
	keepsPassword := c.user.passwords == c.was.passwords || c.medium.kind == "volume"
	keepsRole := c.user.demotions == c.was.demotions || !c.was.admin
	return c.user.removals == c.was.removals && keepsPassword && keepsRole
}

// history makes the same random changes to a cluster and to the model.
type history struct {
	t            *testing.T
	random       *rand.Rand
	servers      []*server.Server
	root         *api.Client
	users        []*account
	certificates map[*account]*tls.Config
	dirs, media  []*object
	open         []*connection
	ended        int
}

// Each step opens some connections, changes an owner, grant, name, password or user, and checks all connections.
func TestAccessFollowsRandomHistories(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		h := startHistory(t, tiertest.Seed(t))
		steps := 150
		if !virtualtest.Active() {
			steps = 40
		}
		for step := 0; step < steps && !t.Failed(); step++ {
			for range 4 {
				h.connect()
			}
			t.Logf("step %d: %s", step, h.change())
			time.Sleep(accessEndsWithin)
			h.open = slices.DeleteFunc(h.open, h.checkAndRetire)
		}
		for _, c := range h.open {
			_ = c.Close()
		}
		if t.Logf("%d connections have lost their access", h.ended); h.ended == 0 {
			t.Error("the history has ended no access")
		}
	})
}

func startHistory(t *testing.T, seed uint64) *history {
	flags := func() []string {
		return []string{"--nbd", clienttest.FreePort(t), "--nbd-auth", "users", "--redis", "127.0.0.1:0"}
	}
	first := servertest.New(t, append(flags(), "--disk", clienttest.Dir(t))...)
	h := &history{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), root: clienttest.API(t, first), certificates: map[*account]*tls.Config{},
		servers: []*server.Server{first, servertest.Join(t, first, flags()...)},
	}
	ctx, ok := t.Context(), clienttest.Succeeds(t)
	for _, name := range []string{"anna", "bert", "cleo"} {
		h.users = append(h.users, &account{name: name, signsOn: name != "cleo"})
		h.addUser(h.users[len(h.users)-1])
	}
	for i, name := range []string{"one", "two"} {
		h.dirs = append(h.dirs, &object{name: name, owner: h.users[i], grants: map[*account]level{}})
		ok(h.root.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: name, Owner: h.users[i].name}))
	}
	for _, kind := range []string{"db", "volume", "fs"} {
		m := &object{name: "a-" + kind, kind: kind, owner: h.users[0], dir: h.dirs[0], grants: map[*account]level{}}
		r := &atollv1.CreateVolumeRequest{Name: m.path(), Kind: kind, Owner: m.owner.name}
		if kind == "volume" {
			r.SizeBytes = 1 << 20
		}
		ok(h.root.Volumes.CreateVolume(ctx, r))
		if kind == "db" {
			c := clienttest.DialRedis(t, first)
			c.Want("+OK", "SELECT "+m.path())
			c.Want("+OK", "SET key value")
			_ = c.Close()
		}
		clienttest.CreateVersion(t, h.root, "", m.path())
		h.media = append(h.media, m)
	}
	return h
}

func pick[T any](h *history, all []T) T { return all[h.random.IntN(len(all))] }

func passwordOf(u *account) string { return fmt.Sprint("secret", u.passwords) }

func (h *history) addUser(u *account) {
	if u.signsOn {
		clienttest.Succeeds(h.t)(h.servers[0].Env().Catalog.AdoptUser(h.t.Context(), signedOn(catalog.User{Name: u.name}, u)))
	} else {
		clienttest.Succeeds(h.t)(h.root.Users.CreateUser(h.t.Context(), &atollv1.CreateUserRequest{Name: u.name, Password: passwordOf(u), Adopt: true}))
	}
	u.exists, h.certificates[u] = true, clienttest.UserTLS(h.t, h.servers[0], u.name)
}

// signedOn returns the record that single sign-on would store for u. A suspension keeps the mark here, so that it
// alone must end the access.
func signedOn(rec catalog.User, u *account) catalog.User {
	sum := sha256.Sum256([]byte(passwordOf(u)))
	rec.Hash, rec.Strict, rec.Admin, rec.Viewer = fmt.Sprint("sso-", u.passwords), true, u.admin, u.viewer
	rec.SignOn = &catalog.SignOn{Issuer: "https://id.test", Subject: u.name, Logins: []catalog.Login{{Sum: sum[:], Expires: time.Now().AddDate(1, 0, 0)}}}
	if u.suspended {
		rec.SignOn.Suspended = "the test says so"
	}
	return rec
}

// update makes a change that the model has made to u. A local user's change is r.
func (h *history) update(u *account, r *atollv1.UpdateUserRequest) {
	ctx, ok, cat := h.t.Context(), clienttest.Succeeds(h.t), h.servers[0].Env().Catalog
	if !u.signsOn {
		ok(h.root.Users.UpdateUser(ctx, r))
		return
	}
	rec, err := cat.User(ctx, u.name)
	clienttest.NoError(h.t, err)
	ok(cat.UpdateUser(ctx, signedOn(rec, u)))
}

// change makes one random change, and describes it.
func (h *history) change() string {
	ctx, ok := h.t.Context(), clienttest.Succeeds(h.t)
	for {
		u, o := pick(h, h.users), pick(h, slices.Concat(h.dirs, h.media))
		switch n := h.random.IntN(27); {
		case !u.exists:
			h.addUser(u)
			return "add " + u.name
		case o.trashed:
			ok(h.root.Trash.RestoreTrash(api.Confirmed(ctx), &atollv1.RestoreTrashRequest{Path: o.path()}))
			o.trashed = false
			return "restore " + o.path()
		case u.admin:
			u.admin, u.demotions = false, u.demotions+1
			h.update(u, &atollv1.UpdateUserRequest{Name: u.name, Admin: new(bool)})
			return "demote " + u.name
		case u.suspended || u.viewer:
			u.suspended, u.viewer = false, false
			h.update(u, nil)
			return "admit " + u.name
		case n >= 24 && u.signsOn:
			u.suspended, u.viewer = n > 24, n == 24
			h.update(u, nil)
			return fmt.Sprint("make ", u.name, " suspended ", u.suspended, ", a viewer ", u.viewer)
		case n < 12 && u != o.owner:
			l := level(h.random.IntN(3))
			ok(h.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: o.path(), User: u.name, Access: l.String()}))
			o.grants[u] = l
			return fmt.Sprint("grant ", o.path(), " ", u.name, " ", l)
		case n >= 12 && n < 15:
			ok(h.root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: o.path(), Owner: u.name}))
			o.chown(u)
			return "chown " + u.name + " " + o.path()
		case n >= 15 && n < 19 && o.kind != "":
			moved := *o
			if moved.dir = pick(h, append([]*object{nil}, h.dirs...)); moved.dir != o.dir {
				h.whenUnused(o, func() error {
					return clienttest.ErrorOf(h.root.Names.Rename(ctx, &atollv1.RenameRequest{From: o.path(), To: moved.path()}))
				})
				o.dir = moved.dir
				return "rename to " + o.path()
			}
		case n == 19 && o.kind != "":
			h.whenUnused(o, func() error {
				return clienttest.ErrorOf(h.root.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: o.path()}))
			})
			o.trashed = true
			return "remove " + o.path()
		case n == 20, n == 21:
			u.passwords++
			password := passwordOf(u)
			h.update(u, &atollv1.UpdateUserRequest{Name: u.name, Password: &password})
			return "new password of " + u.name
		case n == 22:
			u.admin = true
			h.update(u, &atollv1.UpdateUserRequest{Name: u.name, Admin: &u.admin})
			return "promote " + u.name
		case n == 23:
			ok(h.root.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: u.name}))
			u.exists, u.removals = false, u.removals+1
			for _, o := range slices.Concat(h.dirs, h.media) {
				o.forget(u)
			}
			return "remove " + u.name
		}
	}
}

// whenUnused makes a change that the medium's clients prevent. Those of its version leave only if they do too.
func (h *history) whenUnused(m *object, change func() error) {
	for try := 0; ; try++ {
		h.open = slices.DeleteFunc(h.open, func(c *connection) bool {
			leaves := c.medium == m && (!c.version || try > 2)
			if leaves {
				_ = c.Close()
			}
			return leaves
		})
		time.Sleep(time.Second)
		if err := change(); !errors.Is(err, atoll.ErrBusy) || try == 90 {
			clienttest.NoError(h.t, err)
			return
		}
	}
}

// connect checks that a new connection gets exactly what the model allows, and keeps it.
func (h *history) connect() {
	u, m, at := pick(h, h.users), pick(h, h.media), h.random.IntN(len(h.servers))
	c := &connection{user: u, was: *u, medium: m, path: m.path(), version: h.random.IntN(2) == 0, level: m.level(u)}
	name := c.path
	if c.version {
		name += "@1"
	}
	if m.trashed {
		return
	}
	c.what = fmt.Sprintf("the connection of %s to %s at server %d, begun with the level %v", u.name, name, at, c.level)
	var err error
	c.link, err = h.dial(h.servers[at], u, m.kind, name)
	if reads := err == nil && c.reads(); reads != (c.level >= read) {
		h.t.Errorf("%s: reads is %v, error %v", c.what, reads, err)
	}
	if err != nil {
		return
	}
	if writes := c.writes(); writes != (c.level == write && !c.version) {
		h.t.Errorf("%s: writes is %v", c.what, writes)
	}
	if c.level == none {
		_ = c.Close()
		return
	}
	h.open = append(h.open, c)
}

// checkAndRetire compares an old connection with the model. It closes those that have ended, and some others.
func (h *history) checkAndRetire(c *connection) (closed bool) {
	now, moved := c.medium.level(c.user), c.medium.path() != c.path || c.medium.trashed
	if !c.loggedIn() {
		now = none
	}
	c.changed = c.changed || now != c.level || moved || c.user.admin != c.was.admin
	reads := c.reads()
	switch {
	case reads && now == none:
		h.t.Errorf("%s still reads", c.what)
	case !reads && !c.changed:
		h.t.Errorf("%s has ended without cause", c.what)
	case now < write && !moved && c.writes(): // A write to a former name would create a database.
		h.t.Errorf("%s still writes", c.what)
	}
	if now == none {
		h.ended++
	}
	if closed = !reads || h.random.IntN(10) == 0; closed {
		_ = c.Close()
	}
	return closed
}

func (h *history) dial(s *server.Server, u *account, kind, name string) (link, error) {
	switch kind {
	case "db":
		c := redisLink{clienttest.DialRedis(h.t, s)}
		if c.do("AUTH "+u.name+"@@"+name+" "+passwordOf(u)) != "+OK" {
			return nil, errors.Join(atoll.ErrDenied, c.Close())
		}
		return c, nil
	case "volume":
		c, err := virtualtest.DialNBD(h.t.Context(), "nbds://"+s.NBDAddr()+"/"+name, nbd.DialOptions{TLS: h.certificates[u]})
		return nbdLink{c}, err
	}
	return dialMount(h.t, s, api.Credential{User: u.name, Password: passwordOf(u)}, name)
}

type redisLink struct{ *clienttest.Redis }

// do returns a reply of one line or one bulk string, or "" if the connection has ended.
func (c redisLink) do(command string) string {
	_ = c.SetDeadline(time.Now().Add(clienttest.Timeout))
	_, _ = io.WriteString(c, command+"\r\n")
	line, _ := c.Reader.ReadString('\n')
	if strings.HasPrefix(line, "$") && line[1] != '-' {
		line, _ = c.Reader.ReadString('\n')
	}
	return strings.TrimSpace(line)
}

func (c redisLink) reads() bool  { return c.do("GET key") == "value" }
func (c redisLink) writes() bool { return c.do("SET key value") == "+OK" }

type nbdLink struct{ *nbd.Client }

func (c nbdLink) reads() bool { return c.ReadAt(context.Background(), make([]byte, 512), 0) == nil }
func (c nbdLink) writes() bool {
	return c.WriteAt(context.Background(), make([]byte, 512), 0, true) == nil
}

// mountLink sends a kernel's requests about the root directory.
type mountLink struct {
	net.Conn
	id uint64
}

func dialMount(t *testing.T, s *server.Server, who api.Credential, name string) (link, error) {
	c, err := virtualtest.NewAPIClient("http://"+s.APIAddr(), who, nil)
	clienttest.NoError(t, err)
	defer c.Close()
	conn, err := c.Switch(t.Context(), files.Address(name, "")+"?uid=0&gid=0", files.UserMountProtocol)
	if err != nil {
		return nil, err
	}
	const fuseInit = 26
	m := &mountLink{Conn: conn}
	if !m.call(fuseInit, 7, 31, 0, 0) {
		t.Errorf("the mount of %s does not begin", name)
	}
	return m, nil
}

// call reports whether a request succeeds. It skips the notifications before the reply.
func (m *mountLink) call(op uint32, words ...uint32) bool {
	const requestHeader, replyHeader = 40, 16
	m.id += 2
	order, id := binary.NativeEndian, m.id
	request, _ := binary.Append(make([]byte, requestHeader), order, words)
	order.PutUint32(request, uint32(len(request)))
	order.PutUint32(request[4:], op)
	order.PutUint64(request[8:], id)
	order.PutUint64(request[16:], 1)
	_ = m.SetDeadline(time.Now().Add(clienttest.Timeout))
	_, err := m.Write(request)
	for err == nil {
		var head struct {
			Size, Error int32
			ID          uint64
		}
		if err = binary.Read(m, order, &head); err == nil {
			_, err = io.CopyN(io.Discard, m, int64(head.Size-replyHeader))
		}
		if err == nil && head.ID == id {
			return head.Error == 0
		}
	}
	return false
}

func (m *mountLink) reads() bool {
	const fuseGetattr = 3
	return m.call(fuseGetattr, 0, 0, 0, 0)
}

func (m *mountLink) writes() bool {
	const fuseSetattr, validMtime, wordsOfSetattr = 4, 1 << 5, 22
	return m.call(fuseSetattr, append([]uint32{validMtime}, make([]uint32, wordsOfSetattr-1)...)...)
}
