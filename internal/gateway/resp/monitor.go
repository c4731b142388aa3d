package resp

import (
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// A monitor is shown the commands that this server runs or forwards: those of its own user, or all
// if that is an administrator. It runs hardly any commands itself, so no line appears inside a reply.

// maxMonitorLine bounds a line of MONITOR, about. What does not fit is counted instead.
const maxMonitorLine = 64 << 10

func (c *conn) monitor(_ *db.Tx, _ [][]byte) {
	if c.multi != nil {
		c.fail("ERR MONITOR isn't allowed for DENY BLOCKING client")
		return
	}
	if c.subs.count() > 0 {
		c.fail("ERR MONITOR is not allowed while subscribed")
		return
	}
	c.leaveFar()
	c.monitoring, c.l.monitors[c] = true, struct{}{}
	c.ok()
}

func (c *conn) endMonitor() {
	c.monitoring = false
	delete(c.l.monitors, c)
}

func allowedToMonitors(cmd *command) bool {
	return cmd.name == "ping" || cmd.name == "quit" || cmd.name == "reset" || cmd.name == "monitor"
}

// show sends a request to the monitors. As in Redis, those for administration stay hidden; some have passwords.
// Requests from other servers' links and INFO surveys are hidden too.
func (c *conn) show(cmd *command, a [][]byte) {
	probe := c.relayed && (cmd.name == "info" || cmd.name == "ping")
	if cmd.flags&admin != 0 || c.link || c.monitoring || probe {
		return
	}
	var line string
	for m := range c.l.monitors {
		if !m.sees(c) {
			continue
		}
		if line == "" {
			line = c.monitorLine(cmd, a)
		}
		if m.hear() {
			m.status(line)
		}
	}
}

// showExec notifies the monitors of an EXEC, which they see after its commands.
func (c *conn) showExec() {
	if len(c.l.monitors) > 0 {
		c.show(c.l.s.commands["exec"], words("EXEC"))
	}
}

func (c *conn) monitorLine(cmd *command, a [][]byte) string {
	database, from := c.dbName, c.peer
	if cmd.name == "select" { // Redis shows SELECT with the new database.
		if name, ok := selected(a[1]); ok && Numbered(name) {
			database = name
		}
	}
	if Numbered(database) {
		database = database[2:]
	}
	if c.fd < 0 {
		from = "lua"
	}
	now := time.Now()
	line := fmt.Appendf(nil, "%d.%06d [%s %s]", now.Unix(), now.Nanosecond()/1000, database, from)
	for i, arg := range a {
		if len(line) >= maxMonitorLine {
			return string(fmt.Appendf(line, ` "... (%d more arguments)"`, len(a)-i))
		}
		if isSecret(cmd, i) {
			arg = []byte("(redacted)")
		}
		line = appendQuoted(append(line, ' '), arg)
	}
	return string(line)
}

// isSecret reports whether an argument may be a password, be the request well formed or not.
func isSecret(cmd *command, i int) bool {
	if cmd.name == "auth" {
		return i > 0
	}
	return (cmd.name == "hello" || cmd.name == "acl") && i > 1
}

// appendQuoted adds an argument in quotes, with the escapes that redis-cli reads.
func appendQuoted(line, arg []byte) []byte {
	const special, letters = "\\\"\n\r\t\a\b", `\"nrtab`
	line = append(line, '"')
	for i, b := range arg {
		switch at := strings.IndexByte(special, b); {
		case len(line) >= maxMonitorLine:
			return fmt.Appendf(line, `... (%d more bytes)"`, len(arg)-i)
		case at >= 0:
			line = append(line, '\\', letters[at])
		case b < ' ' || b > '~':
			line = fmt.Appendf(line, `\x%02x`, b)
		default:
			line = append(line, b)
		}
	}
	return append(line, '"')
}
