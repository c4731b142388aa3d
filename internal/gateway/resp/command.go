package resp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/medium/db"
)

// flags say what a command needs and may.
type flags uint32

const (
	write    flags = 1 << iota // changes the database
	read                       // looks at the database
	anyone                     // also for clients that have not logged in
	now                        // not queued in MULTI
	notMulti                   // not allowed in MULTI
	listener                   // allowed while subscribed
	admin                      // has subcommands for administrators only (mayAdmin)
	blocking
	awaits      // changes by others, so the database has to be there
	frees       // writes, but is not refused for lack of space
	unsized     // may write far more than its arguments
	looksUp     // its keys count as hits or misses
	storesFirst // but not the first, which it writes
	fieldExpiry // concerns the expiry of hash fields, and does not run in parallel
	onData      // works on keys, and runs no script
	unbounded   // see limitFlags
	yields      // writes, and answers with a stored value or may change far more than its arguments
	rewrites    // stores a key's value again, unless that is a long string
	streams     // has a reply that can be streamed (streaming.go)
	fast        // see fastFlags
)

// command is a command of Redis.
type command struct {
	commandRow
	id          int // numbers commands and subcommands
	doc         commandDoc
	subcommands []*command // only to be counted and explained
}

// commandRow is how a command is declared.
type commandRow struct {
	name              string
	arity             int // arguments with the name; negative: at least
	flags             flags
	first, last, step int // where the keys are
	run               func(c *conn, tx *db.Tx, a [][]byte)
}

// find returns a command by name, in any case.
func (s *Server) find(name []byte) *command {
	var low [32]byte
	if len(name) > len(low) {
		return nil
	}
	for i, b := range name {
		if b >= 'A' && b <= 'Z' {
			b |= 0x20
		}
		low[i] = b
	}
	return s.commands[string(low[:len(name)])]
}

// run answers a request.
func (c *conn) run(a [][]byte) {
	if c.failed && isReplay(c.user) { // what follows builds on the command that has failed
		c.leave()
		return
	}
	if c.tracker != nil && !c.tracker.nextRequest(a) {
		return
	}
	c.join()
	c.nextDraft()
	s := c.l.s
	c.failed, c.silent, c.admission, c.failures = false, false, admission{}, nil
	if c.confined() {
		a = c.confine(a)
	}
	cmd := s.find(a[0])
	if cmd == nil {
		c.refuse(unknown(s, a))
		return
	}
	c.last, c.failures = cmd.name, &c.stats().here.commands[cmd.idFor(a)].rejected
	switch {
	case cmd.arity > 0 && len(a) != cmd.arity || len(a) < -cmd.arity:
		c.refuse("ERR wrong number of arguments for '" + cmd.name + "' command")
	case c.known && cmd.subcommands != nil && cmd.subcommandProblem(a) != "":
		c.refuse(cmd.subcommandProblem(a))
	case !c.known && cmd.flags&anyone == 0:
		c.refuse("NOAUTH Authentication required." + c.whyLogin())
	case c.subs.count() > 0 && c.proto == 2 && cmd.flags&listener == 0:
		c.refuse("ERR Can't execute '" + cmd.name + "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context")
	case c.monitoring && !allowedToMonitors(cmd):
		c.refuse("ERR only PING, QUIT and RESET are allowed after MONITOR")
	case c.confined() && cmd.name == "sync":
		c.refuse("ERR SYNC sends the numbered databases, but this connection is bound to one name; use 'atoll db export'")
	case c.multi != nil && cmd.flags&notMulti != 0:
		c.refuse("ERR Command not allowed inside a transaction")
	case c.multi != nil && cmd.flags&now == 0:
		c.queue(cmd, a)
	default:
		from := c.end()
		c.silent = c.mute.off || c.mute.skip
		c.call(cmd, a)
		c.muted(from)
	}
}

// refuse answers with an error to what was no command, which spoils a MULTI.
func (c *conn) refuse(msg string) {
	if c.multi != nil {
		c.multi.bad = true
	}
	c.fail(msg)
}

func unknown(s *Server, a [][]byte) string {
	name := string(bytes.ToLower(a[0]))
	if strings.Contains(unsupported, " "+name+" ") {
		return "ERR command '" + name + "' is not supported by Atoll"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "ERR unknown command '%.128s', with args beginning with: ", a[0])
	for _, arg := range a[1:] {
		if b.Len() > 128+60 {
			break
		}
		fmt.Fprintf(&b, "'%.128s' ", arg)
	}
	return b.String()
}

// call runs a command, in a turn of its database if it needs one.
func (c *conn) call(cmd *command, a [][]byte) {
	if isKill(cmd, a) {
		c.kill(cmd, a)
		return
	}
	if cmd.flags&(read|write) == 0 && (c.far == nil || !c.far.takes(cmd)) {
		c.execute(cmd, nil, a)
		return
	}
	if c.far != nil && c.multi != nil { // of those that are not queued
		c.fail("ERR " + strings.ToUpper(cmd.name) + " inside MULTI is not allowed")
		return
	}
	if cmd.name == "watch" {
		c.noteWatch()
	}
	if c.far != nil && c.long.came != nil {
		c.fail(msgDraftLost)
		return
	}
	if c.far != nil {
		c.forward(cmd, a)
		return
	}
	if !c.hasOpen(cmd.flags) && !c.use(cmd.flagsFor(a), func() { c.resume(cmd, a) }, a) {
		return
	}
	c.db.used = c.l.now
	if c.defersWatch(cmd, a) {
		return
	}
	d := c.db.DB
	tx := c.l.tryTurn(d)
	if tx == nil {
		cloneAll(a)
		c.awaitTurn(d, func() { c.resume(cmd, a) })
		return
	}
	need := cmd.demand(a)
	if need == growsUnsized && targetsOtherDB(queued{cmd, a}, c.dbName) { // and is admitted there
		c.noteSpan()
		need = reads
	}
	if !c.admit(d, tx, need, a) {
		cloneAll(a)
		c.awaitSpace(d, need, sizeOf(a), func() { c.resume(cmd, a) }, c.err)
		return
	}
	c.uses(d)
	c.countRequest(c.db)
	if need != reads {
		c.wrote = true
		c.l.round.writes++
	}
	if c.l.s.events != "" {
		c.listen(tx, d)
	}
	if c.tracker != nil {
		c.tracker.beforeCommands(tx, d)
	}
	if c.needsJob(cmd, tx, need, a) {
		c.runAsJob(cmd, tx, need, a)
	} else {
		c.runInTurn(cmd, tx, need, a)
	}
	if c.tracker != nil && !c.away {
		c.tracker.afterCommands(d)
	}
	if c.l.at != nil && c.l.blocked[c.l.at] != nil {
		c.l.serve(c.l.at)
	}
}

// runInTurn runs a command that has been admitted.
func (c *conn) runInTurn(cmd *command, tx *db.Tx, need demand, a [][]byte) {
	if cmd.needsRollback(need, a) {
		c.runIfFits(tx, need, func() { c.execute(cmd, tx, a) })
	} else {
		c.execute(cmd, tx, a)
	}
}

// hasOpen reports whether use has nothing to do. Asking saves the allocation of its function.
func (c *conn) hasOpen(need flags) bool {
	o := c.db
	return o != nil && o.DB != c.l.s.empty && o.VersionOf == 0 && o.DB.Err() == nil && (need&write == 0 || o.writable())
}

// resume is call for a command that had to wait. It takes no element for a client that has left.
func (c *conn) resume(cmd *command, a [][]byte) {
	if c.half && cmd.waits(a) {
		c.leave()
		return
	}
	c.mem.request = a[0]
	c.call(cmd, a)
	c.mem.request = nil
	c.repeatWithMemory(a)
}

// cloneAll makes arguments outlive the buffer that they were read into.
func cloneAll(a [][]byte) {
	for i := range a {
		a[i] = bytes.Clone(a[i])
	}
}

// awaitTurn runs again when a database's turn may be had: a version is taken of it, a long
// change made, or it is closed, which again is to find out.
func (c *conn) awaitTurn(d *db.DB, again func()) {
	c.awaitsTurn = true
	c.leaveFor(func() func() {
		d.Enter().Leave()
		return again
	})
}

// opened is a database that the loop knows.
type opened struct {
	Database
	used  time.Time
	fresh bool // of a database that is not there: looked for just now

	replays bool // it is opened for a replay

	scanned time.Time // A scan last returned a cursor at this time.

	census  db.Census // INFO last found these figures.
	changes uint64
}

// idleAfter is how long an opened database that nobody uses is held.
const idleAfter = time.Minute

func (s *Server) key(user, name string) string { return user + "\x00" + name }

// keep remembers a database that was opened, instead of what was known before.
func (s *Server) keep(user, name string, o opened) {
	if o.DB == nil {
		return
	}
	key, as := s.key(user, name), alias{user, name}
	if old := s.dbs[key]; old != nil && old.DB == o.DB && old.Writer && !o.Writer { // A blocked client would still write.
		s.revoke(as, old)
	}
	if old := s.dbs[key]; old != nil {
		if o.DB == s.empty && old.DB != s.empty && old.DB.Err() == nil { // it was created after the look
			return
		}
		if o.DB == s.empty && old.DB == s.empty { // as at every INFO, which must not visit all clients for each
			*old = o
			return
		}
		s.countExpired(key, old)
		for _, c := range s.l.conns {
			if c.db == old {
				c.db = &o
			}
		}
		s.l.release(old)
	}
	s.watchAccess(as, &o)
	s.dbs[key] = &o
}

// hand is keep for other goroutines than the loop. Whoever asked for the database may be
// gone; it is let go of when nobody has used it for a while.
func (s *Server) hand(user, name string, o opened) {
	if o.DB != nil && !s.l.post(func() { s.keep(user, name, o) }) {
		o.leave()
	}
}

func (o *opened) leave() {
	if o.Leave != nil {
		o.Leave()
	}
}

// known returns a database that is open and still works.
func (s *Server) known(user, name string) *opened {
	if o := s.dbs[s.key(user, name)]; o != nil && o.DB.Err() == nil {
		return o
	}
	return nil
}

// reap lets go of databases that failed or that nobody uses, and of clients that stall.
func (s *Server) reap(now time.Time) {
	for _, c := range s.l.conns {
		if c.long.stalled(now) {
			c.close()
		} else if c.db != nil && (c.away || c.long.going != nil) { // A long command or reply still uses its database.
			c.db.used = now
		}
	}
	for key, o := range s.dbs {
		if o.DB.Err() == nil && (now.Sub(o.used) < idleAfter || s.observed(o.DB) || s.l.jobs.holds(o.DB)) {
			continue
		}
		s.drop(key, o)
	}
	s.reapLinks()
	s.muxPool.reap()
}

// drop lets go of an opened database. Clients that have it selected open it again.
func (s *Server) drop(key string, o *opened) {
	if s.l.at == o.DB {
		s.l.leave()
	}
	for _, c := range s.l.conns {
		if c.db == o {
			c.db = nil
		}
	}
	s.countExpired(key, o)
	delete(s.dbs, key)
	s.detachUnpermitted(o.DB)
	s.l.release(o)
}

// ReleaseUnused lets go of the databases that no connected client uses, so that they can
// be deleted or renamed. It does not wait for that. Releasing a database ends its events
// and invalidations, so one that has them is released only if it is wanted and can then close.
func (s *Server) ReleaseUnused(wanted atoll.MediumID) {
	s.l.post(func() {
		used, busy := map[*opened]bool{}, map[*db.DB]bool{}
		for _, c := range s.l.conns {
			if c.db != nil {
				used[c.db], busy[c.db.DB] = true, true
			}
		}
		for key, o := range s.dbs {
			mustClose := o.Medium == wanted && !busy[o.DB]
			if o.DB.Err() != nil || mustClose || !used[o] && !s.observed(o.DB) {
				s.drop(key, o)
			}
		}
	})
}

// use makes c.db the database that is selected. If that takes time it returns
// false, and then runs the command later; a are its arguments, which are kept.
func (c *conn) use(need flags, again func(), a [][]byte) bool {
	s, create := c.l.s, need&(write|awaits) != 0
	if c.db == nil || c.db.DB == s.empty || c.db.DB.Err() != nil {
		c.db = s.known(c.user, c.dbName)
	}
	if o := c.db; o != nil && (o.DB != s.empty || o.fresh && !create) {
		o.fresh = false
		if o.VersionOf != 0 && o.VersionOf != c.versionOf {
			c.checkVersion(again, a)
			return false
		}
		if need&write != 0 && !o.writable() {
			c.readOnly()
			return false
		}
		return true
	}
	cloneAll(a)
	c.leaveFar()
	c.await(c.dbName, create, again, func(err error) {
		there := errors.As(err, new(*Elsewhere))
		switch {
		case there && !c.relayed:
			c.goFar(create, again, c.refuseOpening)
		case there, c.relayed && errors.Is(err, atoll.ErrClosed): // the other server is to look for it
			c.fail(movedOn)
			c.leave()
		case !create && errors.Is(err, atoll.ErrNoSpace): // OOM is for what would add data
			if c.multi != nil {
				c.endMulti()
			}
			c.fail("TRYAGAIN the database cannot be opened: " + err.Error())
		default:
			c.refuseOpening(err)
		}
	})
	return false
}

// goFar begins a session at the server that has the selected database open, or opens it
// here if none has any more, and runs again or fails in the loop.
func (c *conn) goFar(create bool, again func(), fail func(error)) {
	s, g := c.l.s, guest{User: c.user, DB: c.dbName, Proto: c.proto, Addr: c.clientAddr, Waits: true, shared: true, tracking: c.tracker.request()}
	life, end := context.WithCancel(context.Background())
	c.endFar, c.takesPushes = end, true
	c.leaveFor(func() func() {
		o, f, err := s.openAnywhere(life, g, create)
		if err == nil && f == nil {
			s.hand(g.User, g.DB, o)
		}
		return func() {
			if err != nil {
				fail(err)
				return
			}
			if c.far = f; f != nil {
				c.db = nil
				c.watchRemoteAccess(life, f.primary)
			}
			if f != nil && c.tracker != nil {
				c.tracker.receiveRemote(life, f)
			}
			again()
		}
	})
}

// opening is a database that is being opened, for all who wait for it.
type opening struct {
	done chan struct{}
	db   *db.DB
	err  error

	glimpse PeekResult // see startPeek
}

// startOpening begins to open a database, unless that is under way.
func (s *Server) startOpening(user, name string, create bool) *opening {
	key := s.key(user, name)
	if create {
		key += "\x00create"
	}
	o := s.opening[key]
	if o == nil {
		o = &opening{done: make(chan struct{})}
		s.opening[key] = o
		s.l.wg.Go(func() {
			defer close(o.done) // those who wait come after the post
			d, err := s.open(user, name, create)
			o.db, o.err, d.fresh = d.DB, err, false
			if err == nil {
				s.hand(user, name, d)
			}
			s.l.post(func() { delete(s.opening, key) })
		})
	}
	return o
}

// await opens a database, or waits for whoever does that already, and then runs again
// or fail in the loop.
func (c *conn) await(name string, create bool, again func(), fail func(error)) {
	late := !create && c.l.s.opening[c.l.s.key(c.user, name)] != nil
	c.awaitOpening(name, create, late, again, fail)
}

// awaitOpening is await. A client that is late for a lookup does not take its word on a version,
// or that the database is missing: it may have been created or swapped since. It waits for the next.
func (c *conn) awaitOpening(name string, create, late bool, again func(), fail func(error)) {
	s, user := c.l.s, c.user
	o := s.startOpening(user, name, create)
	c.takesPushes = true
	c.leaveFor(func() func() {
		<-o.done
		return func() {
			if o.err != nil {
				fail(o.err)
				return
			}
			if late && (o.db == s.empty || isVersion(name)) {
				c.awaitOpening(name, create, false, again, fail)
				return
			}
			if d := s.known(user, name); d != nil {
				d.fresh = o.db == s.empty // for each who waited
				defer func() { d.fresh = false }()
			}
			again()
		}
	})
}

func (c *conn) readOnly() {
	if c.db.DB.Replaying() {
		c.err(db.ErrReplaying)
	} else if c.db.DB.ReadOnly() {
		c.err(atoll.ErrReadOnly)
	} else {
		c.err(atoll.ErrDenied)
	}
}

// open opens a database outside of the loop. One of a number that does not exist is
// an empty one to readers.
func (s *Server) open(user, name string, create bool) (opened, error) {
	if isReplay(user) {
		return s.openReplayed(user, name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit)
	defer cancel()
	defer context.AfterFunc(s.running, func() { time.AfterFunc(syncLimit, cancel) })() // Close waits for this call.
	create = create && Numbered(name)
	d, err := s.o.Open(ctx, user, name, create)
	if errors.Is(err, atoll.ErrNotExist) && !create && Numbered(name) {
		return opened{Database: Database{DB: s.empty, Writer: true}, fresh: true, used: time.Now()}, nil
	}
	return opened{Database: d, used: time.Now()}, err
}

// Numbered reports whether a name is one of those that SELECT's numbers mean, which
// are made when they are first written to: db0 to db15.
func Numbered(name string) bool {
	return atoll.IsNumberedDatabase(name)
}

// databases is how many numbers SELECT takes.
const databases = atoll.NumberedDatabases

// number reads the number of a database, -1 if it is none.
func number(s string) int {
	i, ok := db.ParseInt([]byte(s))
	if !ok || i < 0 || i >= databases {
		return -1
	}
	return int(i)
}

// unsupported lists what Redis has and we have not, to say so.
const unsupported = " pfdebug pfselftest " +
	"cluster asking readonly readwrite restore-asking psync failover " +
	"module bgrewriteaof "
