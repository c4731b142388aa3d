package resp

import (
	"errors"
	"math"
	"strconv"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// The replies. They gather in c.out (output.go) and leave at the end of the round.

const (
	msgSyntax   = "ERR syntax error"
	msgInt      = "ERR value is not an integer or out of range"
	msgFloat    = "ERR value is not a valid float"
	msgType     = "WRONGTYPE Operation against a key holding the wrong kind of value"
	msgNoKey    = "ERR no such key"
	msgIndex    = "ERR index out of range"
	msgRange    = "ERR value is out of range"
	msgPositive = "ERR value is out of range, must be positive"
)

func (c *conn) ok() { c.out = append(c.out, "+OK\r\n"...) }

func (c *conn) status(s string) {
	c.out = append(append(append(c.out, '+'), s...), '\r', '\n')
}

// fail answers with an error: a code in capitals, a space and a text.
func (c *conn) fail(msg string) {
	c.failed = true
	c.countError(msg)
	c.out = append(c.out, '-')
	for i := range len(msg) {
		if b := msg[i]; b == '\r' || b == '\n' {
			c.out = append(c.out, ' ')
		} else {
			c.out = append(c.out, b)
		}
	}
	c.out = append(c.out, '\r', '\n')
}

// errorTexts says what Redis would for each kind of error.
var errorTexts = []struct {
	kind error
	text string
}{
	{db.ErrType, msgType},
	{db.ErrNotInteger, msgInt},
	{db.ErrNotFloat, msgFloat},
	{db.ErrOverflow, "ERR increment or decrement would overflow"},
	{db.ErrIndex, msgIndex},
	{db.ErrNoKey, msgNoKey},
	{db.ErrReplaying, "READONLY You can't write against a read only replica."},
	{atoll.ErrReadOnly, "READONLY You can't write against a version; SELECT the database itself"},
	{atoll.ErrDenied, "NOPERM this user has no permissions for that"},
	{atoll.ErrNotExist, "ERR no such database"},
	{atoll.ErrFenced, "TRYAGAIN the database moves to another server"},
	{atoll.ErrClosed, "TRYAGAIN the database was closed"},
	{errSwapped, "TRYAGAIN databases were swapped or renamed meanwhile"},
	{atoll.ErrNoSpace, "OOM no space left"},
	{db.ErrMemory, "OOM the command needs more memory than the server's budget has left; do it in parts, or raise --memory"},
	{atoll.ErrUnavailable, "TRYAGAIN the database is not available"},
	{atoll.ErrBusy, "TRYAGAIN the database is busy"},
	{atoll.ErrTimeout, "TRYAGAIN the database did not answer in time"},
}

func (c *conn) err(err error) {
	var there *Elsewhere
	if errors.As(err, &there) && !c.relayed {
		c.fail("ERR the other database is open at another server: use it by itself")
		return
	}
	for _, e := range errorTexts {
		if errors.Is(err, e.kind) {
			c.fail(e.text)
			return
		}
	}
	c.fail("ERR " + err.Error())
}

func (c *conn) int(i int64) {
	if i >= 0 && i < 10 {
		c.out = append(c.out, ':', byte('0'+i), '\r', '\n')
		return
	}
	c.out = append(strconv.AppendInt(append(c.out, ':'), i, 10), '\r', '\n')
}

func (c *conn) bool(b bool) {
	if b {
		c.int(1)
	} else {
		c.int(0)
	}
}

func (c *conn) head(kind byte, n int) { c.out = appendHead(c.out, kind, n) }

func appendHead(b []byte, kind byte, n int) []byte {
	return append(strconv.AppendInt(append(b, kind), int64(n), 10), '\r', '\n')
}

// flooded reports whether more replies wait than a connection may have. Then they grow no
// further, and it ends with the round: a short request can ask for any amount.
func (c *conn) flooded() bool {
	if c.end()-c.sent-outClose > c.parser.limit.bulk || c.maxReply > 0 && c.end() > c.maxReply {
		c.cut = true
	}
	return c.cut
}

func (c *conn) bulk(p []byte) {
	if c.flooded() {
		return
	}
	if c.needsChunk(len(p)) {
		chunkedBulk(c, p)
		return
	}
	c.head('$', len(p))
	c.out = append(append(c.out, p...), '\r', '\n')
}

func (c *conn) text(s string) {
	if c.flooded() {
		return
	}
	if c.needsChunk(len(s)) {
		chunkedBulk(c, s)
		return
	}
	c.head('$', len(s))
	c.out = append(append(c.out, s...), '\r', '\n')
}

// value answers with a value, or null if there is none.
func (c *conn) value(v db.Value) {
	if v == nil {
		c.null()
		return
	}
	c.bulk(v[1:])
}

func (c *conn) null() {
	if c.proto == 3 {
		c.out = append(c.out, "_\r\n"...)
	} else {
		c.out = append(c.out, "$-1\r\n"...)
	}
}

func (c *conn) nullArray() {
	if c.proto == 3 {
		c.out = append(c.out, "_\r\n"...)
	} else {
		c.out = append(c.out, "*-1\r\n"...)
	}
}

func (c *conn) array(n int) { c.head('*', n) }

// mapping begins n pairs.
func (c *conn) mapping(n int) {
	if c.proto == 3 {
		c.head('%', n)
	} else {
		c.head('*', 2*n)
	}
}

func (c *conn) set(n int) {
	if c.proto == 3 {
		c.head('~', n)
	} else {
		c.head('*', n)
	}
}

func (c *conn) push(n int) {
	if c.proto == 3 {
		c.head('>', n)
	} else {
		c.head('*', n)
	}
}

func (c *conn) double(f float64) {
	if c.proto == 3 {
		c.out = append(appendFloat(append(c.out, ','), f), '\r', '\n')
		return
	}
	c.bulk(appendFloat(nil, f))
}

// appendFloat writes a number with 17 digits at most, as Redis does.
func appendFloat(b []byte, f float64) []byte {
	switch {
	case math.IsInf(f, 1):
		return append(b, "inf"...)
	case math.IsInf(f, -1):
		return append(b, "-inf"...)
	case f == math.Trunc(f) && math.Abs(f) < 1e17:
		return strconv.AppendInt(b, int64(f), 10)
	}
	return appendG17(b, f)
}

// appendG17 is C's %.17g.
func appendG17(b []byte, f float64) []byte {
	e := strconv.FormatFloat(f, 'e', 16, 64)
	var exp int
	for i := len(e) - 1; i > 0; i-- {
		if e[i] == 'e' {
			exp, _ = strconv.Atoi(e[i+1:])
			break
		}
	}
	if exp < -4 || exp >= 17 {
		m := len(e)
		for e[m-1] != 'e' {
			m--
		}
		return append(append(b, trimZeros(e[:m-1])...), e[m-1:]...)
	}
	return append(b, trimZeros(strconv.FormatFloat(f, 'f', 16-exp, 64))...)
}

func trimZeros(s string) string {
	dot := false
	for i := range len(s) {
		dot = dot || s[i] == '.'
	}
	for dot && s[len(s)-1] == '0' {
		s = s[:len(s)-1]
	}
	if dot && s[len(s)-1] == '.' {
		s = s[:len(s)-1]
	}
	return s
}

// score answers with a score as the keyspace has them.
func (c *conn) score(s db.Score) {
	if c.db.DB.Split() {
		if c.proto == 3 {
			c.int(s.Int())
		} else {
			c.bulk(strconv.AppendInt(nil, s.Int(), 10))
		}
		return
	}
	c.double(s.Float())
}

func (c *conn) list(names [][]byte) {
	c.array(len(names))
	for _, n := range names {
		c.bulk(n)
	}
}
