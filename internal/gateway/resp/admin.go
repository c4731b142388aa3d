package resp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

func serverCommands() []commandRow {
	return []commandRow{
		{"ping", -1, listener, 0, 0, 0, (*conn).ping},
		{"echo", 2, 0, 0, 0, 0, (*conn).echo},
		{"quit", -1, anyone | now | listener, 0, 0, 0, (*conn).quit},
		{"reset", 1, anyone | now | listener, 0, 0, 0, (*conn).reset},
		{"auth", -2, anyone, 0, 0, 0, (*conn).auth},
		{"hello", -1, anyone, 0, 0, 0, (*conn).hello},
		{"acl", -2, 0, 0, 0, 0, (*conn).acl},
		{"select", 2, 0, 0, 0, 0, (*conn).selectDB},
		{"client", -2, 0, 0, 0, 0, (*conn).client},
		{"config", -2, admin, 0, 0, 0, (*conn).configure},
		{"command", -1, 0, 0, 0, 0, (*conn).describe},
		{"info", -1, 0, 0, 0, 0, (*conn).info},
		{"monitor", 1, 0, 0, 0, 0, (*conn).monitor},
		{"sentinel", -2, notMulti, 0, 0, 0, (*conn).sentinel},
		{"time", 1, 0, 0, 0, 0, (*conn).time},
		{"dbsize", 1, read, 0, 0, 0, (*conn).dbsize},
		{"flushdb", -1, write, 0, 0, 0, (*conn).flushdb},
		{"flushall", -1, 0, 0, 0, 0, (*conn).flushall},
		{"multi", 1, now, 0, 0, 0, (*conn).multiStart},
		{"exec", 1, now, 0, 0, 0, (*conn).exec},
		{"discard", 1, now, 0, 0, 0, (*conn).discard},
		{"watch", -2, read | now | awaits, 1, -1, 1, (*conn).watch},
		{"unwatch", 1, 0, 0, 0, 0, (*conn).unwatch},
		{"wait", 3, 0, 0, 0, 0, (*conn).waitCopies},
		{"waitaof", 4, 0, 0, 0, 0, (*conn).waitDurable},
		{"save", 1, notMulti, 0, 0, 0, (*conn).save},
		{"bgsave", -1, 0, 0, 0, 0, (*conn).save},
		{"lastsave", 1, 0, 0, 0, 0, (*conn).lastsave},
		{"slowlog", -2, 0, 0, 0, 0, (*conn).slowlog},
		{"latency", -2, 0, 0, 0, 0, (*conn).slowlog},
		{"shutdown", -1, admin | notMulti, 0, 0, 0, (*conn).shutdown},
		{"lolwut", -1, 0, 0, 0, 0, (*conn).lolwut},
	}
}

func (c *conn) ping(_ *db.Tx, a [][]byte) {
	switch {
	case len(a) > 2:
		c.fail("ERR wrong number of arguments for 'ping' command")
	case c.subs.count() > 0 && c.proto == 2:
		c.array(2)
		c.text("pong")
		if len(a) == 2 {
			c.bulk(a[1])
		} else {
			c.text("")
		}
	case len(a) == 2:
		c.bulk(a[1])
	default:
		c.out = append(c.out, "+PONG\r\n"...)
	}
}

func (c *conn) echo(_ *db.Tx, a [][]byte) { c.bulk(a[1]) }

func (c *conn) quit(_ *db.Tx, _ [][]byte) {
	c.ok()
	c.leave()
}

func (c *conn) reset(_ *db.Tx, _ [][]byte) {
	c.endTracking()
	c.leaveFar()
	c.multi, c.watched, c.watchedIn = nil, nil, nil
	c.unsubscribe()
	c.endMonitor()
	c.proto, c.name, c.mute = 2, "", muting{}
	c.logout()
	c.limits()
	c.db, c.dbName = nil, cmp.Or(c.bound, "db0")
	c.status("RESET")
}

// mayAdmin reports whether the client may do what concerns all users, and answers if not.
func (c *conn) mayAdmin(sub []byte) bool {
	if !c.admin {
		c.fail("NOPERM this user has no permissions to run the '" + c.last + "|" + string(bytes.ToLower(sub)) + "' command")
	}
	return c.admin
}

// acl answers ACL. Users and their rights are Atoll's.
func (c *conn) acl(_ *db.Tx, a [][]byte) {
	switch sub := a[1]; {
	case is(sub, "whoami") && len(a) == 2:
		c.text(c.user)
	case is(sub, "help"):
		c.help("ACL", "WHOAMI")
	default:
		c.fail("ERR of ACL only WHOAMI is supported by Atoll; 'atoll user' shows and changes users")
	}
}

// limits sets what the client may send.
func (c *conn) limits() {
	c.parser.limit.args, c.parser.limit.bulk = maxArgs, c.l.s.maxBulk
	if !c.known {
		c.parser.limit.args, c.parser.limit.bulk = strangerArgs, strangerBulk
	}
}

func (c *conn) auth(_ *db.Tx, a [][]byte) {
	if len(a) > 3 {
		c.fail(msgSyntax)
		return
	}
	user, password := []byte("default"), a[1]
	if len(a) == 3 {
		user, password = a[1], a[2]
	} else if c.loginOptional() {
		c.fail("ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?")
		return
	}
	c.login(user, password, c.ok)
}

func (c *conn) hello(_ *db.Tx, a [][]byte) {
	proto := c.proto
	var user, password, name []byte
	if len(a) > 1 {
		n, ok := db.ParseInt(a[1])
		if !ok {
			c.fail("ERR Protocol version is not an integer or out of range")
			return
		}
		if n != 2 && n != 3 {
			c.fail("NOPROTO unsupported protocol version")
			return
		}
		proto = int(n)
	}
	for i := 2; i < len(a); i++ {
		switch {
		case is(a[i], "auth") && i+2 < len(a):
			user, password = a[i+1], a[i+2]
			i += 2
		case is(a[i], "setname") && i+1 < len(a):
			i++
			if name = a[i]; !c.validName(name) {
				return
			}
		default:
			c.fail("ERR Syntax error in HELLO option '" + string(a[i]) + "'")
			return
		}
	}
	if !c.known && user == nil {
		c.fail("NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time" + c.whyLogin())
		return
	}
	greet := func() {
		if c.proto != proto {
			c.leaveFar()
		}
		c.proto = proto
		if name != nil {
			c.name = string(name)
		}
		c.greeting()
	}
	if user != nil {
		name = bytes.Clone(name)
		c.login(user, password, greet)
		return
	}
	greet()
}

// redisVersion is the one whose commands we know.
const redisVersion = "7.0.15"

func (c *conn) greeting() {
	c.mapping(7)
	c.text("server")
	c.text("redis")
	c.text("version")
	c.text(redisVersion)
	c.text("proto")
	c.int(int64(c.proto))
	c.text("id")
	c.int(c.id)
	c.text("mode")
	c.text(c.mode())
	c.text("role")
	c.text("master")
	c.text("modules")
	c.array(0)
}

// selected returns the name of the database that an argument of SELECT means: a
// number, or a name, with @version for one of its versions.
func selected(a []byte) (string, bool) {
	if i, ok := db.ParseInt(a); ok {
		return "db" + strconv.FormatInt(i, 10), i >= 0 && i < databases
	}
	return string(a), len(a) > 0 && len(a) < 256 && !bytes.ContainsAny(a, "\x00 \r\n")
}

func (c *conn) selectDB(_ *db.Tx, a [][]byte) {
	name, ok := selected(a[1])
	if !ok {
		c.fail("ERR DB index is out of range")
		return
	}
	if Numbered(name) {
		if c.dbName != name && c.selectRemote(a) {
			c.dbName = name
			return
		}
		if c.dbName != name {
			c.leaveFar()
			c.db, c.dbName = nil, name
		}
		c.ok()
		return
	}
	if c.multi != nil && c.multi.running { // opened before
		c.selectInMulti(name)
		c.ok()
		return
	}
	s, user := c.l.s, c.user
	c.leaveFor(func() func() { // one that is not there is better known now
		o, err := s.open(user, name, false)
		var there *Elsewhere
		if errors.As(err, &there) {
			err = nil // the next command goes there
		}
		if err == nil {
			s.hand(user, name, o)
		}
		return func() {
			if err != nil {
				c.err(err)
				return
			}
			c.leaveFar()
			c.db, c.dbName, c.versionOf = nil, name, o.VersionOf
			c.ok()
		}
	})
}

// muting is what CLIENT REPLY has set.
type muting struct{ off, next, skip bool }

// muted takes back the reply from on if the client does not want it.
func (c *conn) muted(from int) {
	if c.mute == (muting{}) {
		return
	}
	if (c.mute.off || c.mute.skip) && from <= c.end() && !strings.HasSuffix(c.last, "subscribe") {
		c.truncate(from)
	}
	c.mute.skip, c.mute.next = c.mute.next, false
}

func (c *conn) validName(name []byte) bool {
	for _, b := range name {
		if b < '!' || b > '~' {
			c.fail("ERR Client names cannot contain spaces, newlines or special characters.")
			return false
		}
	}
	return c.mayKeep(len(name))
}

func (c *conn) client(_ *db.Tx, a [][]byte) {
	switch sub := a[1]; {
	case is(sub, "id") && len(a) == 2:
		c.int(c.id)
	case is(sub, "getname") && len(a) == 2:
		if c.name == "" {
			c.null()
		} else {
			c.text(c.name)
		}
	case is(sub, "setname") && len(a) == 3:
		if c.validName(a[2]) {
			c.name = string(a[2])
			c.ok()
		}
	case is(sub, "setinfo") && len(a) == 4:
		c.setInfo(a[2], a[3])
	case is(sub, "no-evict") && len(a) == 3 && is(a[2], "on"):
		c.fail("ERR CLIENT NO-EVICT ON is not supported by Atoll, which disconnects any stalled client whose memory others wait for")
	case (is(sub, "no-evict") || is(sub, "no-touch")) && len(a) == 3: // no access is timed
		if is(a[2], "on") || is(a[2], "off") {
			c.ok()
		} else {
			c.fail(msgSyntax)
		}
	case is(sub, "info") && len(a) == 2:
		c.text(c.describeClient() + "\n")
	case is(sub, "list"):
		c.clientList(a[2:])
	case is(sub, "reply") && len(a) == 3:
		switch o := a[2]; {
		case is(o, "on"):
			c.mute = muting{}
			c.ok()
		case is(o, "off"):
			c.mute.off = true
		case is(o, "skip"):
			c.mute.next = !c.mute.off
		default:
			c.fail(msgSyntax)
		}
	case is(sub, "unblock") && (len(a) == 3 || len(a) == 4):
		c.clientUnblock(a)
	case is(sub, "kill") && len(a) > 2:
		c.clientKill(a[2:])
	case is(sub, "pause") && len(a) > 2, is(sub, "unpause") && len(a) == 2:
		c.fail("ERR CLIENT PAUSE is not supported by Atoll")
	case is(sub, "tracking") && len(a) > 2:
		c.clientTracking(a[2:])
	case is(sub, "caching") && len(a) == 3:
		c.clientCaching(a[2])
	case is(sub, "trackinginfo") && len(a) == 2:
		c.trackingInfo()
	case is(sub, "getredir"):
		c.int(c.redirection())
	case is(sub, "help"):
		c.help("CLIENT", "CACHING (YES|NO)", "GETNAME", "GETREDIR", "ID", "INFO", "KILL <option> ...", "LIST [options ...]", "NO-EVICT (ON|OFF)", "NO-TOUCH (ON|OFF)",
			"REPLY (ON|OFF|SKIP)", "SETINFO (LIB-NAME|LIB-VER) <value>", "SETNAME <name>", "TRACKING (ON|OFF) [options ...]", "TRACKINGINFO", "UNBLOCK <clientid> [TIMEOUT|ERROR]")
	default:
		c.subcommand(a)
	}
}

// maxLibraryBytes is how much is kept of a library's name and of its version.
const maxLibraryBytes = 256

func (c *conn) setInfo(attribute, value []byte) {
	kept := string(value[:min(len(value), maxLibraryBytes)])
	switch {
	case !is(attribute, "lib-name") && !is(attribute, "lib-ver"):
		c.fail(fmt.Sprintf("ERR Unrecognized option '%.128s'", attribute))
	case bytes.ContainsFunc(value, func(r rune) bool { return r < '!' || r > '~' }):
		c.fail("ERR " + string(attribute) + " cannot contain spaces, newlines or special characters.")
	case is(attribute, "lib-name"):
		c.library.name = kept
		c.ok()
	default:
		c.library.version = kept
		c.ok()
	}
}

// knownType reports whether CLIENT LIST and CLIENT KILL take a type of client, and answers if not.
func (c *conn) knownType(name []byte) bool {
	known := is(name, "normal") || is(name, "pubsub") || is(name, "master") || is(name, "replica") || is(name, "slave")
	if !known {
		c.fail("ERR Unknown client type '" + string(name) + "'")
	}
	return known
}

func (c *conn) hasType(name []byte) bool {
	return c.subs.count() > 0 && is(name, "pubsub") || c.subs.count() == 0 && is(name, "normal")
}

func (c *conn) describeClient() string {
	flag := ""
	if c.monitoring {
		flag += "O"
	}
	if c.isBlocked() {
		flag += "b"
	}
	if c.multi != nil {
		flag += "x"
	}
	if c.subs.count() > 0 {
		flag += "P"
	}
	if t := c.tracker; t != nil {
		flag += strings.Join(flagNames(namedFlag{true, "t"}, namedFlag{t.broken, "R"}, namedFlag{t.broadcast, "B"}), "")
	}
	if flag == "" {
		flag = "N"
	}
	queued := -1
	if c.multi != nil {
		queued = len(c.multi.list)
	}
	last := c.last
	if last == "" {
		last = "NULL"
	}
	return fmt.Sprintf("id=%d addr=%s laddr=%s fd=%d name=%s age=%s idle=0 flags=%s db=%s sub=%d psub=%d ssub=%d multi=%d qbuf=%d qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=%d oll=0 omem=0 tot-mem=%d events=r cmd=%s user=%s redir=%d resp=%d lib-name=%s lib-ver=%s",
		c.id, c.peer, c.at, c.fd, c.name, seconds(time.Since(c.born)), flag, c.shownDatabase(),
		len(c.subs.channels), len(c.subs.patterns), len(c.subs.shards), queued, len(c.parser.rest), c.buffered(), c.buffered()-len(c.out)+cap(c.out)+cap(c.parser.rest), last, c.user, c.redirection(), c.proto, c.library.name, c.library.version)
}

// sees reports whether the client may see and end another's connection.
func (c *conn) sees(o *conn) bool { return c.admin || o.known && o.user == c.user }

// clients returns those that the client sees, the oldest first.
func (c *conn) clients() []*conn {
	all := make(map[*conn]struct{}, len(c.l.conns))
	for _, o := range c.l.conns {
		if !o.closed && !o.link && c.sees(o) {
			all[o] = struct{}{}
		}
	}
	return byAge(all)
}

func (c *conn) clientList(a [][]byte) {
	ids := make(map[int64]bool)
	switch {
	case len(a) == 2 && is(a[0], "type"):
		if !c.knownType(a[1]) {
			return
		}
	case len(a) > 1 && is(a[0], "id"):
		for _, arg := range a[1:] {
			id, ok := db.ParseInt(arg)
			if !ok {
				c.fail("ERR Invalid client ID")
				return
			}
			ids[id] = true
		}
	case len(a) > 0:
		c.fail(msgSyntax)
		return
	}
	var b strings.Builder
	for _, o := range c.clients() {
		if (len(a) == 0 || ids[o.id] || len(ids) == 0 && o.hasType(a[1])) && !(c.relayed && o.relayed) {
			b.WriteString(o.describeClient() + "\n")
		}
	}
	if len(ids) > 0 {
		c.text(b.String())
		return
	}
	c.listAllServers(b.String(), a)
}

func (c *conn) clientUnblock(a [][]byte) {
	id, ok := c.integer(a[2])
	if !ok {
		return
	}
	failing := len(a) == 4 && is(a[3], "error")
	if len(a) == 4 && !failing && !is(a[3], "timeout") {
		c.fail("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
		return
	}
	for _, o := range c.l.conns {
		if o.id == id && o.isBlocked() && c.sees(o) {
			if o.wait == nil {
				c.unblockRemote(o, failing)
				return
			}
			answer := o.wait.none
			if failing {
				answer = func() { o.fail("UNBLOCKED client unblocked via CLIENT UNBLOCK") }
			}
			o.giveUp(o.wait, answer)
			c.int(1)
			return
		}
	}
	c.int(0)
}

func (c *conn) clientKill(a [][]byte) {
	old := len(a) == 1
	skip := !old
	var maxAge int64
	match := func(o *conn) bool { return o.peer == string(a[0]) }
	if !old {
		if len(a)%2 != 0 {
			c.fail(msgSyntax)
			return
		}
		for i := 0; i < len(a); i += 2 {
			if is(a[i], "skipme") {
				if skip = is(a[i+1], "yes"); !skip && !is(a[i+1], "no") {
					c.fail(msgSyntax)
					return
				}
			} else if is(a[i], "id") {
				if id, ok := db.ParseInt(a[i+1]); !ok || id <= 0 {
					c.fail("ERR client-id should be greater than 0")
					return
				}
			} else if is(a[i], "maxage") {
				var ok bool
				if maxAge, ok = db.ParseInt(a[i+1]); !ok {
					c.fail("ERR maxage is not an integer or out of range")
					return
				} else if maxAge <= 0 {
					c.fail("ERR maxage should be greater than 0")
					return
				}
			} else if is(a[i], "type") {
				if !c.knownType(a[i+1]) {
					return
				}
			} else if !is(a[i], "addr") && !is(a[i], "laddr") && !is(a[i], "user") {
				c.fail(msgSyntax)
				return
			}
		}
		match = func(o *conn) bool {
			for i := 0; i < len(a); i += 2 {
				want := string(a[i+1])
				switch {
				case is(a[i], "id") && want != strconv.FormatInt(o.id, 10),
					is(a[i], "addr") && want != o.peer,
					is(a[i], "laddr") && want != o.at,
					is(a[i], "user") && want != o.user,
					is(a[i], "maxage") && int64(time.Since(o.born)/time.Second) < maxAge,
					is(a[i], "type") && !o.hasType(a[i+1]):
					return false
				}
			}
			return true
		}
	}
	var n int64
	for _, o := range c.clients() {
		if !match(o) || skip && o == c {
			continue
		}
		n++
		if o == c {
			c.leave()
		} else if o.waitsRemotely() { // it gets an element that the primary takes before it hears of this
			o.unblock()
			o.leave()
		} else {
			o.close()
		}
	}
	switch {
	case !old:
		c.int(n)
	case n == 0:
		c.fail("ERR No such client")
	default:
		c.ok()
	}
}

func (c *conn) help(name string, lines ...string) {
	c.array(len(lines) + 3)
	c.status(name + " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")
	for _, l := range lines {
		c.status(l)
	}
	c.status("HELP")
	c.status("    Prints this help.")
}

// describe answers COMMAND.
func (c *conn) describe(_ *db.Tx, a [][]byte) {
	s := c.l.s
	names := make([]string, 0, len(s.commands))
	for name := range s.commands {
		names = append(names, name)
	}
	sort.Strings(names)
	switch {
	case len(a) == 1:
		c.array(len(names))
		for _, name := range names {
			c.commandInfo(s.commands[name])
		}
	case is(a[1], "count") && len(a) == 2:
		c.int(int64(len(names)))
	case is(a[1], "info"):
		if len(a) > 2 {
			names = nil
			for _, n := range a[2:] {
				names = append(names, string(bytes.ToLower(n)))
			}
		}
		c.array(len(names))
		for _, name := range names {
			if cmd := s.commands[name]; cmd != nil {
				c.commandInfo(cmd)
			} else {
				c.nullArray()
			}
		}
	case is(a[1], "list") && len(a) == 2:
		c.array(len(names))
		for _, name := range names {
			c.text(name)
		}
	case is(a[1], "docs"):
		c.commandDocs(a[2:])
	case is(a[1], "getkeys") && len(a) > 2:
		c.getKeys(a[2:])
	case is(a[1], "help"):
		c.help("COMMAND", "(no subcommand)", "COUNT", "DOCS [<command-name> ...]", "GETKEYS <full-command>", "INFO [<command-name> ...]", "LIST")
	default:
		c.subcommand(a)
	}
}

func (c *conn) getKeys(a [][]byte) {
	cmd := c.l.s.find(a[0])
	switch {
	case cmd == nil:
		c.fail("ERR Invalid command specified")
	case cmd.arity > 0 && len(a) != cmd.arity || len(a) < -cmd.arity:
		c.fail("ERR Invalid number of arguments specified for command")
	default:
		keys := cmd.keys(a)
		if len(keys) == 0 {
			c.fail("ERR The command has no key arguments")
			return
		}
		c.list(keys)
	}
}

// keys returns the arguments that are keys.
func (cmd *command) keys(a [][]byte) (keys [][]byte) {
	last := cmd.last
	if last < 0 {
		last += len(a)
	}
	for i := cmd.first; i > 0 && i <= last; i += cmd.step {
		keys = append(keys, a[i])
	}
	at := 0 // of a number of keys that follow
	switch cmd.name {
	case "sort":
		for i := 2; i+1 < len(a); i++ {
			if is(a[i], "store") {
				keys = append(keys[:1], a[i+1])
			}
		}
	case "lmpop", "zmpop", "sintercard", "zunion", "zinter", "zdiff", "zintercard":
		at = 1
	case "xread", "xreadgroup":
		for i := 1; i < len(a); i++ {
			if is(a[i], "streams") {
				return a[i+1 : i+1+(len(a)-i-1)/2]
			}
		}
	case "eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro", "blmpop", "bzmpop", "zunionstore", "zinterstore", "zdiffstore":
		at = 2
	}
	if at > 0 {
		if n, ok := db.ParseInt(a[at]); ok && n > 0 && n < int64(len(a)-at) {
			keys = append(keys, a[at+1:at+1+int(n)]...)
		}
	}
	return keys
}

func (c *conn) commandInfo(cmd *command) {
	c.array(10)
	c.text(cmd.name)
	c.int(int64(cmd.arity))
	var list []string
	for _, f := range []struct {
		flag flags
		name string
	}{{write, "write"}, {read, "readonly"}, {anyone, "no_auth"}, {listener, "pubsub"}, {admin, "admin"}, {blocking, "blocking"}, {notMulti, "no_multi"}} {
		if cmd.flags&f.flag != 0 {
			list = append(list, f.name)
		}
	}
	c.set(len(list))
	for _, f := range list {
		c.status(f)
	}
	c.int(int64(cmd.first))
	c.int(int64(cmd.last))
	c.int(int64(cmd.step))
	for range 4 {
		c.array(0)
	}
}

// turnForLook returns the turn of a database, nil if it is busy or has been closed. In a transaction it keeps
// the turns that there are.
func (c *conn) turnForLook(d *db.DB) *db.Tx {
	l := c.l
	if c.multi != nil && c.multi.running {
		return c.tryLockAnother(d)
	}
	if l.tryTurn(d) == nil {
		return nil
	}
	c.uses(d)
	return l.tx
}

func (c *conn) time(_ *db.Tx, _ [][]byte) {
	t := time.Now()
	c.array(2)
	c.text(strconv.FormatInt(t.Unix(), 10))
	c.text(strconv.Itoa(t.Nanosecond() / 1000))
}

func (c *conn) dbsize(tx *db.Tx, _ [][]byte) { c.int(tx.Keys(db.None)) }

func flushArgs(a [][]byte) bool {
	return len(a) == 1 || len(a) == 2 && (is(a[1], "async") || is(a[1], "sync"))
}

func (c *conn) flushdb(tx *db.Tx, a [][]byte) {
	if !flushArgs(a) {
		c.fail(msgSyntax)
		return
	}
	c.clearDatabase(tx, c.dbName)
}

func (c *conn) clearDatabase(tx *db.Tx, name string) {
	if _, err := tx.Clear(); err != nil {
		c.fail("ERR " + err.Error())
		return
	}
	c.l.s.noteFlush(c.user, c.clientAddr, name)
	c.ok()
}

// noteFlush reports a client's flush, but not one that an import or a follower replays.
func (s *Server) noteFlush(user, addr, name string) {
	if s.o.Flushed != nil && !strings.HasPrefix(user, replayUser) {
		s.o.Flushed(user, addr, name)
	}
}

// noteReplaced reports that a client has given a database other contents.
func (s *Server) noteReplaced(user, addr, name, how string) {
	if s.o.Replaced != nil {
		s.o.Replaced(user, addr, name, how)
	}
}

// flushall clears the numbered databases; others have names because they matter.
func (c *conn) flushall(tx *db.Tx, a [][]byte) {
	if !flushArgs(a) {
		c.fail(msgSyntax)
		return
	}
	if c.multi != nil && c.multi.running { // tx is of the only one that has keys, if any
		if tx != nil {
			c.clearDatabase(tx, c.multi.flushTarget)
		} else {
			c.ok()
		}
		return
	}
	s, user, relayed := c.l.s, c.user, c.relayed
	c.leaveFor(func() func() {
		ctx, cancel := context.WithTimeout(context.Background(), syncLimit)
		defer cancel()
		checkNames, failed := s.watchNames(ctx, user)
		if failed != nil {
			return func() { c.err(failed) }
		}
		for i := range databases {
			name := "db" + strconv.Itoa(i)
			o, err := s.open(user, name, false)
			if err == nil {
				defer o.leave()
			}
			var there *Elsewhere
			if errors.As(err, &there) && !relayed {
				err = there.flush(ctx, guest{User: user, DB: name, Proto: 2, Addr: c.clientAddr})
			}
			if err == nil && o.DB != nil && o.DB != s.empty && (o.Writer || o.DB.ReadOnly()) { // a mirror refuses
				if _, err = o.DB.Clear(ctx); err == nil {
					s.noteFlush(user, c.clientAddr, name)
				}
			}
			if err != nil && failed == nil {
				failed = err
			}
		}
		if failed == nil {
			failed = checkNames()
		}
		return func() {
			c.invalidateRemote()
			if failed != nil {
				c.err(failed)
				return
			}
			c.ok()
		}
	})
}

// waitCopies answers WAIT. All copies have what was answered before.
func (c *conn) waitCopies(_ *db.Tx, a [][]byte) {
	if n, ok := c.integer(a[1]); ok {
		if _, ok := c.integer(a[2]); ok {
			c.int(min(n, 0))
		}
	}
}

// waitDurable answers WAITAOF. Like any reply, this one leaves when the client's writes are durable.
// Atoll's replicas are not what Redis means by that word, so it counts none.
func (c *conn) waitDurable(_ *db.Tx, a [][]byte) {
	var n [3]int64
	for i := range n {
		var ok bool
		if n[i], ok = c.integer(a[1+i]); !ok {
			return
		}
	}
	switch local, replicas, timeout := n[0], n[1], n[2]; {
	case local < 0 || local > 1:
		c.fail("ERR value is out of range, value must between 0 and 1")
	case replicas < 0:
		c.fail(msgPositive)
	case timeout < 0:
		c.fail("ERR timeout is negative")
	default:
		c.array(2)
		c.int(1)
		c.int(0)
	}
}

func (c *conn) save(_ *db.Tx, a [][]byte) {
	if len(a) > 2 || len(a) == 2 && !is(a[1], "schedule") {
		c.fail(msgSyntax)
	} else if is(a[0], "save") {
		c.ok() // everything is on the disks already
	} else if c.multi != nil {
		c.status("Background saving scheduled")
	} else {
		c.status("Background saving started")
	}
}

func (c *conn) lastsave(_ *db.Tx, _ [][]byte) { c.int(time.Now().Unix()) }

func (c *conn) slowlog(_ *db.Tx, a [][]byte) {
	switch {
	case is(a[1], "len"):
		c.int(0)
	case is(a[1], "reset"):
		c.ok()
	case is(a[1], "get") || is(a[1], "latest") || is(a[1], "history"):
		c.array(0)
	default:
		c.subcommand(a)
	}
}

func (c *conn) shutdown(_ *db.Tx, _ [][]byte) {
	c.fail("ERR Atoll serves more than this; stop it where it was started")
}

func (c *conn) lolwut(_ *db.Tx, _ [][]byte) {
	c.text("Atoll ver. " + c.l.s.o.Version + "\n")
}
