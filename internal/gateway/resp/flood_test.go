package resp

import (
	"testing"

	"github.com/atollstore/atoll/internal/formats/lua"
)

// Replies stop growing where their connection would end.
func TestRepliesHaveAnEnd(t *testing.T) {
	full := make([]byte, outClose+1, outClose+1<<20) // which nobody touches
	for name, reply := range map[string]func(*conn){
		"bytes": func(c *conn) { c.bulk([]byte("x")) },
		"text":  func(c *conn) { c.text("x") },
		"Lua":   func(c *conn) { (&luaWriter{c: c}).value(lua.Int(1), 0) },
	} {
		c := &conn{out: full}
		if reply(c); len(c.out) != len(full) {
			t.Errorf("%s: %d bytes more", name, len(c.out)-len(full))
		}
	}
}
