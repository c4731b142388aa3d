package resp

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// The loop counts commands, errors and lookups for each user separately, so that INFO (info.go) reveals no other user's
// work. Prometheus gets the sums (metrics.go).

const (
	// Reading the clock costs a tenth of a GET. So after a command's first calls only some are
	// timed, and stand for those in between.
	timedFirst = 64
	timedEvery = 16

	maxErrorCodes = 128 // This limit is per user. Scripts can make up any number of codes.
	maxCodeBytes  = 32
)

// commandStats counts the requests of one command.
type commandStats struct {
	calls    int64
	failed   int64 // Failed requests are included in calls.
	rejected int64 // Rejected requests did not run, and are not included in calls.
	time     time.Duration
}

func (s *commandStats) add(n commandStats) {
	s.calls, s.failed, s.rejected, s.time = s.calls+n.calls, s.failed+n.failed, s.rejected+n.rejected, s.time+n.time
}

// tally counts commands and errors.
type tally struct {
	commands []commandStats // The index is the command's ID.
	codes    map[string]int64
	errors   int64 // This includes errors whose code did not fit into codes.
}

func (s *Server) newTally() tally {
	return tally{commands: make([]commandStats, len(s.commandsByID)), codes: map[string]int64{}}
}

func (t *tally) add(o *tally) {
	for i, n := range o.commands {
		t.commands[i].add(n)
	}
	for code, n := range o.codes {
		t.codes[code] += n
	}
	t.errors += o.errors
}

func (t *tally) calls() (n int64) {
	for _, c := range t.commands {
		n += c.calls
	}
	return n
}

func (t *tally) countError(code string) {
	t.errors++
	if _, known := t.codes[code]; known || len(t.codes) < maxErrorCodes {
		t.codes[strings.Clone(code)]++
	}
}

// errorCode returns the first word of an error, or ERR if a line of INFO could not have that.
func errorCode(message string) string {
	code, _, found := strings.Cut(message[:min(len(message), maxCodeBytes+1)], " ")
	if !found || code == "" || strings.ContainsFunc(code, func(r rune) bool { return r < '!' || r > '~' || strings.ContainsRune(":,=#", r) }) {
		return "ERR"
	}
	return code
}

// keyStats counts what happened to keys.
type keyStats struct{ hits, misses, expired, expiredFields int64 }

func (k keyStats) plus(o keyStats) keyStats {
	return keyStats{k.hits + o.hits, k.misses + o.misses, k.expired + o.expired, k.expiredFields + o.expiredFields}
}

func (k keyStats) minus(o keyStats) keyStats {
	return keyStats{k.hits - o.hits, k.misses - o.misses, k.expired - o.expired, k.expiredFields - o.expiredFields}
}

// userStats are the statistics of one user.
type userStats struct {
	here      tally // These commands ran at this server, also for other servers.
	forwarded tally // These commands were forwarded to other servers.

	keys     keyStats            // keys covers this server, and is never reset.
	reported map[string]keyStats // reported has the last figures of other servers, by run ID.
	offset   keyStats            // INFO shows keys plus offset.
}

// take moves the counts of a batchPart to its user. ids are those of the commands that have run.
func (u *userStats) take(from *userStats, ids []int) {
	for _, id := range ids {
		u.here.commands[id].add(from.here.commands[id])
		from.here.commands[id] = commandStats{}
	}
	for code, n := range from.here.codes {
		if _, known := u.here.codes[code]; known || len(u.here.codes) < maxErrorCodes {
			u.here.codes[code] += n
		}
	}
	clear(from.here.codes)
	u.here.errors, from.here.errors = u.here.errors+from.here.errors, 0
	u.keys, from.keys = u.keys.plus(from.keys), keyStats{}
}

// statsOf returns the statistics of a user. Replays share those of clients that have not logged in.
func (s *Server) statsOf(user string) *userStats {
	if isReplay(user) {
		user = ""
	}
	if s.stats[user] == nil {
		s.stats[user] = &userStats{here: s.newTally(), forwarded: s.newTally(), reported: map[string]keyStats{}}
	}
	return s.stats[user]
}

// stats returns the statistics that the client counts in. Logging in or out clears c.userStats.
func (c *conn) stats() *userStats {
	if c.userStats == nil && c.known {
		c.userStats = c.l.s.statsOf(c.user)
	} else if c.userStats == nil {
		c.userStats = c.l.s.statsOf("")
	}
	return c.userStats
}

// idFor returns under which id a request is counted.
func (cmd *command) idFor(a [][]byte) int {
	if cmd.subcommands != nil && len(a) > 1 {
		return cmp.Or(cmd.subcommand(a[1]), cmd).id
	}
	return cmd.id
}

// execute runs a command that has all it needs, and reports it to statistics, monitors and tracking. tx is nil unless
// it uses a database.
func (c *conn) execute(cmd *command, tx *db.Tx, a [][]byte) {
	stats := &c.stats().here.commands[cmd.idFor(a)]
	stats.calls++
	c.running, c.failures = stats, &stats.failed
	if len(c.l.monitors) > 0 && cmd.name != "exec" {
		c.show(cmd, a)
	}
	if tx != nil {
		tx.ForgetReads()
	}
	readsOne := cmd.readsOneKey()
	if cmd.flags&looksUp != 0 && !readsOne {
		c.countLookups(cmd, tx, a)
	}
	if c.tracker != nil && cmd.flags&read != 0 {
		c.tracker.remember(c, cmd, tx, a)
	}
	if readsOne { // The command's own lookup shows whether it hits.
		tx.WatchLookup()
	}
	if stats.calls > timedFirst && stats.calls%timedEvery != 0 {
		c.runLimited(cmd, tx, a)
	} else {
		c.runTimed(cmd, tx, a, stats)
	}
	if readsOne {
		c.countLookup(tx.Found(a[1]))
	}
}

func (c *conn) runTimed(cmd *command, tx *db.Tx, a [][]byte, stats *commandStats) {
	weight := time.Duration(1)
	if stats.calls > timedFirst {
		weight = timedEvery
	}
	begun := time.Since(c.l.s.started) // time.Since reads one clock, while time.Now reads two.
	pauses := c.l.jobs.pauses
	c.runLimited(cmd, tx, a)
	if c.l.jobs.current != nil && c.l.jobs.pauses != pauses { // The method resumeJob counts the slices.
		return
	}
	stats.time += weight * (time.Since(c.l.s.started) - begun)
}

// countError counts an error reply, and the first of a request also for its command.
func (c *conn) countError(message string) {
	if c.failures != nil {
		*c.failures++
		c.failures = nil
	}
	if message != movedOn && !c.rethrows {
		c.stats().here.countError(errorCode(message))
	}
}

// lookupFlags returns which keys of a command count as hits or misses. As in Redis, they are those
// whose values it reads without changing them, or returns.
func lookupFlags(row commandRow) flags {
	switch row.name {
	case "get", "mget": // These count their own hits, which saves a lookup.
		return 0
	case "watch", "eval_ro", "evalsha_ro", "fcall_ro":
		return 0
	case "getset", "getdel", "getex":
		return looksUp
	case "sinterstore", "sunionstore", "sdiffstore", "zinterstore", "zunionstore", "zdiffstore", "zrangestore", "bitop", "geosearchstore":
		return looksUp | storesFirst
	}
	if row.flags&read != 0 {
		return looksUp
	}
	return 0
}

// readsOneKey reports whether a command counts one key and changes nothing. Such commands finish before the database is
// unlocked.
func (cmd *command) readsOneKey() bool {
	return cmd.flags&(looksUp|read) == looksUp|read && cmd.first == 1 && cmd.last == 1
}

func (c *conn) countLookups(cmd *command, tx *db.Tx, a [][]byte) {
	keys := cmd.keysInPlace(a)
	if cmd.flags&storesFirst != 0 {
		keys = keys[1:]
	}
	for _, key := range keys {
		tx.ForgetReads()
		c.countLookup(tx.Exists(db.None, key))
	}
}

func (c *conn) countLookup(hit bool) {
	if k := &c.stats().keys; hit {
		k.hits++
	} else {
		k.misses++
	}
}

// keysInPlace is like keys, but allocates nothing for commands that only read and have fixed keys.
func (cmd *command) keysInPlace(a [][]byte) [][]byte {
	switch {
	case cmd.flags&read == 0 || cmd.step != 1:
		return cmd.keys(a)
	case cmd.last < 0:
		return a[cmd.first : len(a)+cmd.last+1]
	}
	return a[cmd.first:min(cmd.last+1, len(a))]
}

// countExpired adds the keys that have expired in a database to the statistics of a user who has it open.
func (s *Server) countExpired(key string, o *opened) {
	if n, fields := o.DB.TakeExpired(), o.DB.TakeExpiredFields(); n+fields > 0 {
		user, _, _ := strings.Cut(key, "\x00")
		s.statsOf(user).keys.expired += n
		s.statsOf(user).keys.expiredFields += fields
	}
}

// remoteFailure is an error among the replies of another server.
type remoteFailure struct {
	at   int // at is the index of the failed command in the request.
	code string
}

// countForwarded counts the commands [from, to) of a request that another server has answered.
func (c *conn) countForwarded(f *far, from, to int, took time.Duration) {
	t := &c.stats().forwarded
	if f.blocking {
		took = 0
	}
	for _, id := range f.ids[from:to] {
		if id != uncounted {
			t.commands[id].calls++
			t.commands[id].time += took / time.Duration(to-from)
		}
	}
	for _, failure := range f.failures {
		t.countError(failure.code)
		if f.ids[failure.at] != uncounted {
			t.commands[f.ids[failure.at]].failed++
		}
	}
	f.failures = nil
}

// uncounted is the id of a forwarded command that has been counted as one of this server's.
const uncounted = -1

// resetStats zeroes what INFO shows to a user. The metrics go on counting.
func (s *Server) resetStats(u *userStats) {
	s.retired.add(u)
	for _, t := range []*tally{&u.here, &u.forwarded} {
		clear(t.commands)
		clear(t.codes)
		t.errors = 0
	}
	u.offset = keyStats{}.minus(u.keys)
}

// totals are the statistics of all users, as the metrics have them.
type totals struct {
	here      tally // Only the codes in metricCodes are kept.
	forwarded int64
}

// metricCodes are the codes of errors that are labels; all others are "other".
var metricCodes = strings.Fields("ERR WRONGTYPE NOAUTH WRONGPASS NOPERM OOM TRYAGAIN READONLY EXECABORT NOSCRIPT NOGROUP")

func (t *totals) add(u *userStats) {
	t.here.add(&u.here)
	t.forwarded += u.forwarded.calls()
	maps.DeleteFunc(t.here.codes, func(code string, _ int64) bool { return !slices.Contains(metricCodes, code) })
}
