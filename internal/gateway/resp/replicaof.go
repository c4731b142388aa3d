package resp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// REPLICAOF and ROLE concern the selected database, and run at its primary: each database has a
// primary of its own, so none could follow for all.

func transferCommands() []commandRow {
	return []commandRow{
		{"migrate", -6, admin | notMulti, 3, 3, 1, (*conn).migrate},
		{"replicaof", -3, admin | notMulti, 0, 0, 0, (*conn).replicaof},
		{"slaveof", -3, admin | notMulti, 0, 0, 0, (*conn).replicaof},
		{"role", 1, 0, 0, 0, 0, (*conn).role},
		{"replconf", -1, notMulti, 0, 0, 0, (*conn).replconf},
		{"sync", 1, notMulti, 0, 0, 0, (*conn).sync},
	}
}

// maxFollowers is how many databases of one server may follow concurrently.
const maxFollowers = 64

// followers lists the databases of this server that replicate a Redis server.
type followers struct {
	mu   sync.Mutex
	list []*follower
}

// find returns the follower of a database. While that is loaded it cannot be opened, and d is nil.
func (all *followers) find(user, name string, d *db.DB) *follower {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, f := range all.list {
		sameName := f.user == user && f.name == name
		if sameName || d != nil && f.status().db == d {
			return f
		}
	}
	return nil
}

// add starts a follower, unless its database has one.
func (all *followers) add(f *follower) error {
	all.mu.Lock()
	defer all.mu.Unlock()
	switch {
	case f.s.life.Err() != nil:
		return atoll.ErrClosed
	case len(all.list) == maxFollowers:
		return fmt.Errorf("%d databases of this server follow already: %w", maxFollowers, atoll.ErrTooLarge)
	case slices.ContainsFunc(all.list, func(o *follower) bool { return o.user == f.user && o.name == f.name || o.status().db == f.held.DB }):
		return atoll.ErrBusy
	}
	all.list = append(all.list, f)
	ctx, cancel := context.WithCancel(f.s.life)
	f.cancel = cancel
	unwatch := context.AfterFunc(cmp.Or(f.held.Access, ctx), cancel)
	go func() { // follower.stop waits for this goroutine.
		defer close(f.done)
		defer cancel()
		defer unwatch()
		f.run(ctx)
		all.mu.Lock()
		defer all.mu.Unlock()
		all.list = slices.DeleteFunc(all.list, func(o *follower) bool { return o == f })
	}()
	return nil
}

// Drain ends the server's long work permanently: it stops following, and ends snapshots, migrations and long scripts.
// Close does so too.
func (s *Server) Drain() {
	s.l.post(s.l.stopJobs)
	s.endLife()
	s.followers.mu.Lock()
	list := slices.Clone(s.followers.list)
	s.followers.mu.Unlock()
	for _, f := range list {
		f.stop()
	}
}

// atPrimary runs work outside of the loop if this server is the primary of the selected database. work gets the
// database and its follower, either of which may be missing. Otherwise atPrimary forwards the command.
func (c *conn) atPrimary(a [][]byte, create bool, work func(o opened, f *follower) (reply func())) {
	s, g, relayed := c.l.s, guest{User: c.user, DB: c.dbName, Proto: c.proto, Addr: c.clientAddr}, c.relayed
	cloneAll(a)
	a = slices.Clone(a)
	c.leaveFar()
	c.leaveFor(func() func() {
		o, err := s.open(g.User, g.DB, create)
		var there *Elsewhere
		if errors.As(err, &there) && !relayed {
			var reply []byte
			if reply, err = there.run(s.life, g, a); err == nil {
				return func() { c.out = append(c.out, reply...) }
			}
		}
		f := s.followers.find(g.User, g.DB, o.DB)
		if err != nil && (f == nil || !errors.Is(err, atoll.ErrBusy)) {
			return func() { c.err(err) }
		}
		return work(o, f)
	})
}

// run has the server that has a database open run one command, and returns the reply.
func (e *Elsewhere) run(ctx context.Context, g guest, a [][]byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, replayTimeout)
	defer cancel()
	reply, _, err := e.runOnce(ctx, ctx, g, a)
	return reply, err
}

func (c *conn) replicaof(_ *db.Tx, a [][]byte) {
	if !c.mayDial() {
		return
	}
	if len(a) == 3 && is(a[1], "no") && is(a[2], "one") {
		s, user, name := c.l.s, c.user, c.dbName
		c.atPrimary(a, false, func(o opened, f *follower) func() {
			o.leave()
			remark, err := s.stopFollowing(user, name, o.DB, f)
			if err != nil {
				return func() { c.err(err) }
			}
			return func() { c.status(oneLine("OK" + remark)) }
		})
		return
	}
	f := c.newFollower(a)
	if f == nil {
		return
	}
	c.atPrimary(a, true, func(o opened, old *follower) func() {
		o.leave()
		remark, err := f.start(old)
		if err == nil {
			f.s.noteReplaced(f.user, c.clientAddr, f.name, "replace database by following "+f.source.address())
		}
		return func() {
			switch {
			case errors.Is(err, errLink) || errors.As(err, new(refusal)):
				c.fail("ERR cannot follow " + f.source.address() + ": " + err.Error())
			case err != nil:
				c.err(err)
			default:
				c.status("OK" + remark)
			}
		}
	})
}

// stopFollowing makes a replica writable. d and its follower f may be nil.
func (s *Server) stopFollowing(user, name string, d *db.DB, f *follower) (remark string, err error) {
	switch {
	case f != nil:
		remark = f.stop()
	case interrupted(d) != nil:
		remark = " but the database may be behind its source, for following had ended"
	default:
		return "", nil
	}
	return remark, s.setSource(user, name, "")
}

func (s *Server) setSource(user, name, source string) error {
	if s.o.SetSource == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.running, syncLimit)
	defer cancel()
	return s.o.SetSource(ctx, user, name, source)
}

func oneLine(text string) string { return strings.NewReplacer("\r", " ", "\n", " ").Replace(text) }

// newFollower reads "host port [DB number] [AUTH password | AUTH2 user password] [LOSSY]", and replies with an error if
// that is invalid.
func (c *conn) newFollower(a [][]byte) *follower {
	source, ok := c.endpointOf(a[1], a[2])
	if !ok {
		return nil
	}
	f := &follower{s: c.l.s, user: c.user, name: c.dbName, source: source, done: make(chan struct{}), o: ImportOptions{Overwrite: true}}
	if Numbered(c.dbName) {
		f.o.Database = int64(number(c.dbName[2:]))
	}
	for i := 3; i < len(a); i++ {
		switch login := f.source.takeLogin(a[i:]); {
		case login > 0:
			i += login - 1
		case is(a[i], "lossy"):
			f.o.Lossy = true
		case is(a[i], "db") && i+1 < len(a):
			i++
			var err error
			if f.o.Database, err = databaseNumber(a[i]); err != nil {
				c.fail("ERR DB index is out of range")
				return nil
			}
		default:
			c.fail(msgSyntax)
			return nil
		}
	}
	return f
}

// start checks that the source answers, and then lets f take the place of old, which may be nil.
// The remark names the source's other databases.
func (f *follower) start(old *follower) (remark string, err error) {
	if f.s.o.Replace == nil {
		return "", atoll.ErrUnsupported
	}
	link, err := f.source.dial(f.s.life, syncLimit)
	if err != nil {
		return "", err
	}
	defer link.close()
	keyspace, err := link.ask(words("INFO", "keyspace")...)
	if err != nil {
		return "", err
	}
	var others []string
	for line := range strings.Lines(keyspace) {
		if name, _, ok := strings.Cut(line, ":keys="); ok && name != "db"+strconv.FormatInt(f.o.Database, 10) {
			others = append(others, strings.TrimPrefix(name, "db"))
		}
	}
	if len(others) > 0 {
		remark = oneLine(" but the source also has keys in databases " + strings.Join(others, ", ") + ": SELECT each and repeat REPLICAOF")
	}
	if old != nil {
		old.stop()
	}
	if err := f.hold(); err != nil {
		return "", err
	}
	d := f.held.DB
	before := d.Source()
	if err = f.s.setSource(f.user, f.name, f.source.address()); err == nil {
		if err = f.s.followers.add(f); err == nil {
			return remark, nil
		}
	}
	defer f.held.leave()
	if f.s.followers.find(f.user, f.name, d) == nil { // The database stays read-only if it has another follower.
		d.SetReplaying(false)
		if d.Source() != before {
			err = errors.Join(err, f.s.setSource(f.user, f.name, before))
		}
	}
	return "", err
}

func (c *conn) role(_ *db.Tx, a [][]byte) {
	// A transaction already runs at the primary. A Sentinel client must pass its check during a takeover too.
	if c.multi != nil || c.master != "" {
		c.roleOf(c.follower())
		return
	}
	c.atPrimary(a, false, func(o opened, f *follower) func() {
		o.leave()
		return func() { c.roleOf(cmp.Or(f, interrupted(o.DB))) }
	})
}

func (c *conn) roleOf(f *follower) {
	if f == nil {
		c.array(3)
		c.text("master")
		c.int(0)
		c.array(0)
		return
	}
	st := f.status()
	c.array(5)
	c.text("slave")
	c.text(f.source.host)
	c.int(f.source.port)
	c.text(st.describe())
	c.int(st.offset())
}

// follower returns the follower of the selected database, if it has or had one at this server.
func (c *conn) follower() *follower {
	var d *db.DB
	if o := c.l.s.known(c.user, c.dbName); o != nil {
		d = o.DB
	}
	return cmp.Or(c.l.s.followers.find(c.user, c.dbName, d), interrupted(d))
}

// replicationInfo returns the replication section of INFO. It knows of a follower at its primary only.
func (c *conn) replicationInfo() string {
	f := c.follower()
	if f == nil {
		return "role:master\r\nconnected_slaves:0\r\nmaster_repl_offset:0\r\n"
	}
	st, link, loading := f.status(), "down", 0
	switch st.phase {
	case phaseConnected:
		link = "up"
	case phaseSync:
		loading = 1
	}
	return fmt.Sprintf("role:slave\r\nmaster_host:%s\r\nmaster_port:%d\r\nmaster_link_status:%s\r\nmaster_sync_in_progress:%d\r\n"+
		"slave_repl_offset:%d\r\nslave_read_only:1\r\nconnected_slaves:0\r\nmaster_repl_offset:%[5]d\r\n", f.source.host, f.source.port, link, loading, st.offset())
}
