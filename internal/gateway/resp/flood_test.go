package resp

import (
	"testing"

	lua "github.com/yuin/gopher-lua"
)

// Replies stop growing where their connection would end.
func TestRepliesHaveAnEnd(t *testing.T) {
	tree := &lua.LTable{}
	for range 10 {
		below := tree
		tree = &lua.LTable{}
		tree.Append(below)
		tree.Append(below)
	}
	full := make([]byte, outClose+1, outClose+1<<20) // which nobody touches
	for name, reply := range map[string]func(*conn){
		"bytes": func(c *conn) { c.bulk([]byte("x")) },
		"text":  func(c *conn) { c.text("x") },
		"Lua":   func(c *conn) { c.luaValue(tree, false, 0) },
	} {
		c := &conn{out: full}
		if reply(c); len(c.out) != len(full) {
			t.Errorf("%s: %d bytes more", name, len(c.out)-len(full))
		}
	}
}
