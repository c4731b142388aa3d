package resp

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/db"
)

const (
	// primarySection is the section of INFO with a server's run id, keyStats, survey.missing and survey.changes, for other servers.
	primarySection = "atoll-primary"
	primaryFormat  = "atoll_primary:%s %d %d %d %d %d %d\r\n"
	keyspaceFormat = "db%d:keys=%d,expires=%d,avg_ttl=%d"
	subexpiryField = ",subexpiry=" // This field is added if hashes have fields that expire.
	// maxReported bounds how many runs of other servers are remembered for a user.
	maxReported = 1024
)

// survey is what INFO has learned of a user's databases.
type survey struct {
	census  [databases]db.Census
	changes uint64 // This counts all changes ever made in the open databases.
	missing int    // This counts the databases with incomplete figures.
}

// infoSection is a part of INFO.
type infoSection struct {
	name     string
	optional bool // An optional section is not shown by default.
	surveys  bool // If set, the section needs a survey of the databases.
	text     func(c *conn, v *survey) string
}

func infoSections() []infoSection {
	return []infoSection{
		{name: "server", text: (*conn).serverInfo},
		{name: "clients", text: (*conn).clientsInfo},
		{name: "memory", text: (*conn).memoryInfo},
		{name: "persistence", surveys: true, text: (*conn).persistenceInfo},
		{name: "stats", surveys: true, text: (*conn).statsInfo},
		{name: "replication", text: func(c *conn, _ *survey) string { return c.replicationInfo() }},
		{name: "commandstats", optional: true, text: (*conn).commandsInfo},
		{name: "errorstats", text: (*conn).errorsInfo},
		{name: "cluster", text: func(*conn, *survey) string { return "cluster_enabled:0\r\n" }},
		{name: "keyspace", surveys: true, text: (*conn).keyspaceInfo},
	}
}

func (c *conn) info(_ *db.Tx, a [][]byte) {
	asked := func(name string) bool { return slices.ContainsFunc(a[1:], func(p []byte) bool { return is(p, name) }) }
	all, usual, primary := asked("all") || asked("everything"), len(a) == 1 || asked("default"), c.relayed && asked(primarySection)
	sections := slices.DeleteFunc(infoSections(), func(sec infoSection) bool {
		byDefault := usual && !sec.optional
		return !all && !byDefault && !asked(sec.name)
	})
	answer := func(v *survey) {
		var parts []string
		for _, sec := range sections {
			parts = append(parts, "# "+strings.ToUpper(sec.name[:1])+sec.name[1:]+"\r\n"+sec.text(c, v))
		}
		if k := c.stats().keys; primary && v != nil {
			parts = append(parts, fmt.Sprintf(primaryFormat, c.l.s.runID, k.hits, k.misses, k.expired, k.expiredFields, v.missing, v.changes))
		}
		c.verbatim(strings.Join(parts, "\r\n"))
	}
	if slices.ContainsFunc(sections, func(sec infoSection) bool { return sec.surveys }) {
		c.survey(answer)
	} else {
		answer(nil)
	}
}

// verbatim answers with text for people.
func (c *conn) verbatim(text string) {
	if c.proto != 3 {
		c.text(text)
		return
	}
	c.head('=', len(text)+4)
	c.out = append(append(append(c.out, "txt:"...), text...), "\r\n"...)
}

// report is what was found out about one database outside of the loop.
type report struct {
	name    string
	remote  bool
	failed  bool
	info    string // info is the reply of the remote primary.
	glimpse PeekResult
	figures figures // They stand in if the database is busy when the loop looks.
}

// figures are what a turn has shown of a database. They may be reported when their mark is durable.
type figures struct {
	mark    mark
	census  db.Census
	changes uint64
}

// awaitFigures waits out a short turn of a database, which the loop cannot do. After a long one it returns nothing.
func awaitFigures(ctx context.Context, d *db.DB) (f figures) {
	const tries, pause = 10, 5 * time.Millisecond
	for range tries {
		if tx := d.TryEnter(); tx != nil {
			f.census, f.changes = tx.Census(), tx.Seq()
			f.mark = mark{d, tx.Leave()}
			return f
		}
		if retry.Sleep(ctx, pause) != nil {
			break
		}
	}
	return f
}

// survey looks at the user's numbered databases and the selected one, wherever their primaries
// are, and then runs then in the loop. For another server it looks at the selected one only. A
// transaction cannot wait, and sees only those that are open here.
func (c *conn) survey(then func(*survey)) {
	names := []string{c.dbName}
	for i := 0; i < databases && !c.relayed; i++ {
		if name := "db" + strconv.Itoa(i); name != c.dbName {
			names = append(names, name)
		}
	}
	reports := make([]report, len(names))
	for i, name := range names {
		reports[i] = report{name: name, failed: c.multi != nil && c.l.s.known(c.user, name) == nil}
	}
	if c.multi != nil {
		then(c.evaluate(reports))
		return
	}
	inquiries := make([]func(context.Context) report, len(names))
	for i, name := range names {
		inquiries[i] = c.inquiry(name)
	}
	running, timeout := c.l.s.running, c.l.s.o.InfoTimeout
	if c.relayed {
		timeout /= 2 // The answer must come while the other server still waits.
	}
	c.leaveFor(func() func() {
		ctx, cancel := context.WithTimeout(running, timeout)
		defer cancel()
		var wg sync.WaitGroup
		for i, inquire := range inquiries {
			wg.Go(func() { reports[i] = inquire(ctx) })
		}
		wg.Wait()
		return func() { then(c.evaluate(reports)) }
	})
}

// inquiry returns what has to be done outside of the loop to learn of a database: to open it and
// count its expiring keys, or to ask its primary.
func (c *conn) inquiry(name string) func(context.Context) report {
	s, g, relayed := c.l.s, guest{User: c.user, DB: name, Proto: 2}, c.relayed
	found := &opening{done: make(chan struct{})}
	if o := s.known(c.user, name); o == nil || o.DB == s.empty {
		found = s.startPeek(c.user, name)
	} else {
		close(found.done)
		if !c.l.jobs.holds(o.DB) {
			found.db = o.DB
		}
	}
	return func(ctx context.Context) report {
		var there *Elsewhere
		switch {
		case !closedInTime(ctx, found.done):
			return report{name: name, failed: true}
		case errors.As(found.err, &there) && !relayed:
			reply, err := there.run(ctx, g, words("INFO", "keyspace", primarySection))
			return report{name: name, remote: true, failed: err != nil || reply[0] != '$', info: string(reply)}
		case found.db != nil && found.db != s.empty && Numbered(name):
			closedInTime(ctx, found.db.CountExpiring()) // Census reports an unfinished count.
			return report{name: name, failed: found.err != nil, glimpse: found.glimpse, figures: awaitFigures(ctx, found.db)}
		}
		return report{name: name, failed: found.err != nil, glimpse: found.glimpse}
	}
}

func closedInTime(ctx context.Context, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// evaluate makes a survey of the reports and of the databases that are open here.
func (c *conn) evaluate(reports []report) *survey {
	s, v := c.l.s, &survey{}
	for _, r := range reports {
		o := s.known(c.user, r.name)
		if r.glimpse.DB != nil {
			o = &opened{Database: Database{DB: r.glimpse.DB}}
		}
		switch {
		case r.failed:
			v.missing++
		case r.remote:
			c.takeReport(v, r)
		case r.glimpse.Closed:
			if Numbered(r.name) {
				v.census[number(r.name[2:])].Keys = r.glimpse.Keys
			}
		case o == nil:
			v.missing++
		case o.DB != s.empty:
			s.countExpired(s.key(c.user, r.name), o)
			if !Numbered(r.name) {
				continue
			}
			i := number(r.name[2:])
			o.census.Counted = false // The last figures stand in for those of a busy database.
			if tx := c.turnForLook(o.DB); tx != nil {
				o.census, o.changes = tx.Census(), tx.Seq()
			} else if f := r.figures; f.mark.db == o.DB && o.DB.Err() == nil {
				o.census, o.changes = f.census, f.changes
				c.l.round.note(f.mark)
				c.uses(o.DB)
			}
			v.census[i], v.changes = o.census, v.changes+o.changes
			if !v.census[i].Counted {
				v.missing++
			}
		}
	}
	return v
}

// takeReport reads the INFO of a database's primary.
func (c *conn) takeReport(v *survey, r report) {
	u, missing := c.stats(), 1
	for line := range strings.Lines(r.info) {
		var census db.Census
		var keys keyStats
		var run string
		var changes uint64
		var i int
		if _, err := fmt.Sscanf(line, keyspaceFormat, &i, &census.Keys, &census.Expiring, &census.MeanTTL); err == nil && Numbered(r.name) && i == number(r.name[2:]) {
			_, hashes, _ := strings.Cut(strings.TrimSpace(line), subexpiryField)
			census.ExpiringFields, _ = strconv.ParseInt(hashes, 10, 64) // A missing field gives 0.
			v.census[i] = census
		} else if _, err := fmt.Sscanf(line, primaryFormat, &run, &keys.hits, &keys.misses, &keys.expired, &keys.expiredFields, &missing, &changes); err == nil {
			v.changes += changes
			last, known := u.reported[run]
			if !known && len(u.reported) == maxReported {
				clear(u.reported)
			}
			// Reports can arrive out of order.
			keys = keyStats{max(keys.hits, last.hits), max(keys.misses, last.misses), max(keys.expired, last.expired), max(keys.expiredFields, last.expiredFields)}
			u.reported[run], u.offset = keys, u.offset.plus(keys.minus(last))
		}
	}
	v.missing += missing
}

func (c *conn) serverInfo(*survey) string {
	s := c.l.s
	up := time.Since(s.started)
	return fmt.Sprintf("redis_version:%s\r\natoll_version:%s\r\nredis_mode:%s\r\nos:%s %s\r\narch_bits:64\r\nprocess_id:%d\r\nrun_id:%s\r\n"+
		"uptime_in_seconds:%s\r\nuptime_in_days:%d\r\n", redisVersion, s.o.Version, c.mode(), runtime.GOOS, runtime.GOARCH, os.Getpid(), s.runID, seconds(up), int(up.Hours()/24))
}

// clientCounts are numbers of connections.
type clientCounts struct{ blocked, subscribed, tracking int }

func (l *loop) countClients() (n clientCounts) {
	for _, c := range l.conns {
		if c.isBlocked() {
			n.blocked++
		}
		if c.subs.count() > 0 && !c.link {
			n.subscribed++
		}
	}
	n.tracking = len(l.tracking.trackers)
	return n
}

func (c *conn) clientsInfo(*survey) string {
	s, n := c.l.s, c.l.countClients()
	return fmt.Sprintf("connected_clients:%d\r\nmaxclients:%d\r\nblocked_clients:%d\r\ntracking_clients:%d\r\npubsub_clients:%d\r\n",
		s.count.Load(), s.o.MaxClients, n.blocked, n.tracking, n.subscribed)
}

func (c *conn) memoryInfo(*survey) string {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return fmt.Sprintf("used_memory:%d\r\nused_memory_human:%.2fM\r\nused_memory_rss:%d\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\n",
		m.HeapAlloc, float64(m.HeapAlloc)/(1<<20), m.Sys)
}

func (c *conn) persistenceInfo(v *survey) string {
	return fmt.Sprintf("loading:0\r\nasync_loading:0\r\nrdb_changes_since_last_save:%d\r\nrdb_bgsave_in_progress:0\r\nrdb_last_bgsave_status:ok\r\n"+
		"aof_enabled:1\r\naof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0\r\naof_last_write_status:ok\r\n", v.changes)
}

// shownTally returns the commands and errors that INFO shows to the client.
func (c *conn) shownTally() tally {
	t := c.l.s.newTally()
	t.add(&c.stats().here)
	t.add(&c.stats().forwarded)
	return t
}

func (c *conn) statsInfo(v *survey) string {
	s, u, t := c.l.s, c.stats(), c.shownTally()
	keys, hub := u.keys.plus(u.offset), s.hub(c.user)
	return fmt.Sprintf("total_connections_received:%d\r\ntotal_commands_processed:%d\r\nrejected_connections:%d\r\nexpired_keys:%d\r\nexpired_subkeys:%d\r\nevicted_keys:0\r\n"+
		"keyspace_hits:%d\r\nkeyspace_misses:%d\r\npubsub_channels:%d\r\npubsub_patterns:%d\r\ntotal_error_replies:%d\r\ndatabases_unknown:%d\r\n",
		s.total.Load(), t.calls(), s.rejected, keys.expired, keys.expiredFields, keys.hits, keys.misses, len(hub.channels), len(hub.patterns), t.errors, v.missing)
}

func (c *conn) commandsInfo(*survey) string {
	var b strings.Builder
	for id, n := range c.shownTally().commands {
		if usec := n.time.Microseconds(); n.calls+n.rejected > 0 {
			fmt.Fprintf(&b, "cmdstat_%s:calls=%d,usec=%d,usec_per_call=%.2f,rejected_calls=%d,failed_calls=%d\r\n",
				c.l.s.commandsByID[id].name, n.calls, usec, float64(usec)/float64(max(n.calls, 1)), n.rejected, n.failed)
		}
	}
	return b.String()
}

func (c *conn) errorsInfo(*survey) string {
	var b strings.Builder
	codes := c.shownTally().codes
	for _, code := range slices.Sorted(maps.Keys(codes)) {
		fmt.Fprintf(&b, "errorstat_%s:count=%d\r\n", code, codes[code])
	}
	return b.String()
}

func (c *conn) keyspaceInfo(v *survey) string {
	var b strings.Builder
	for i, census := range v.census {
		if census.Keys > 0 {
			fmt.Fprintf(&b, keyspaceFormat, i, census.Keys, census.Expiring, census.MeanTTL)
			if census.ExpiringFields > 0 {
				fmt.Fprint(&b, subexpiryField, census.ExpiringFields)
			}
			b.WriteString("\r\n")
		}
	}
	return b.String()
}
