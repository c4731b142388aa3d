package resp_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// users starts a server at which everybody has databases of their own, and returns how to log in.
func users(t *testing.T) func(name string) *client {
	var all atomic.Pointer[shelf]
	addr, s := start(t, resp.Options{
		Login: func(_ context.Context, user, _ string) (resp.User, error) {
			return resp.User{Name: user, Admin: user == "root"}, nil
		},
		Open: func(ctx context.Context, user, name string, create bool) (resp.Database, error) {
			if resp.Numbered(name) {
				name = user + "/" + name
			}
			return all.Load().open(ctx, user, name, create)
		}})
	all.Store(s)
	return func(name string) *client {
		c := dial(t, addr)
		c.want("+OK", "AUTH", name, "secret")
		return c
	}
}

// What concerns all is for administrators, and connections of others are not there for the rest.
func TestAdministrators(t *testing.T) {
	login := users(t)
	root, alice, bob, waits := login("root"), login("alice"), login("bob"), login("bob")
	alice.want("alice", "ACL", "WHOAMI")
	if reply := root.do("ACL", "SETUSER", "eve"); !strings.HasPrefix(reply, "-ERR") || !strings.Contains(reply, "atoll user") {
		t.Errorf("ACL SETUSER: %s", reply)
	}
	alice.want("-NOPERM this user has no permissions to run the 'config|set' command", "CONFIG", "SET", "lua-time-limit", "9999999")
	alice.want("[lua-time-limit 5000]", "CONFIG", "GET", "lua-time-limit")
	alice.want("-NOPERM this user has no permissions to run the 'script|flush' command", "SCRIPT", "FLUSH")
	root.want("+OK", "SCRIPT", "FLUSH")

	id := waits.do("CLIENT", "ID")[1:]
	waits.send("BLPOP", "queue", "0")
	for end := time.Now().Add(20 * time.Second); !strings.Contains(root.do("CLIENT", "LIST", "ID", id), "flags=b"); {
		if time.Now().After(end) {
			t.Fatal("the client does not wait")
		}
	}
	for c, n := range map[*client]int{root: 4, alice: 1, bob: 2} {
		if list := c.do("CLIENT", "LIST"); strings.Count(list, "\n") != n {
			t.Errorf("not %d clients:\n%s", n, list)
		}
	}
	alice.want(":0", "CLIENT", "UNBLOCK", id)
	alice.want(":0", "CLIENT", "KILL", "USER", "bob")
	bob.want(":1", "CLIENT", "UNBLOCK", id)
	root.want(":2", "CLIENT", "KILL", "USER", "bob")

	root.want("+OK", "AUTH", "alice", "secret")
	root.want(":0", "CLIENT", "KILL", "USER", "root")
	root.want("-NOPERM this user has no permissions to run the 'script|flush' command", "SCRIPT", "FLUSH")
}

// Nobody hears the messages of another user, or of keys in databases that are not its own.
func TestUsersHearTheirOwn(t *testing.T) {
	login := users(t)
	root, alice, bob, hears := login("root"), login("alice"), login("bob"), login("alice")
	next := func(want string) {
		t.Helper()
		if have := hears.reply(false); have != want {
			t.Errorf("heard %s, want %s", have, want)
		}
	}
	root.want("+OK", "CONFIG", "SET", "notify-keyspace-events", "KA")
	hears.do("HELLO", "3")
	hears.want("[psubscribe * :1]", "PSUBSCRIBE", "*")
	bob.want("+OK", "SET", "secret", "1")
	bob.want(":0", "PUBLISH", "news", "of bob")
	bob.want(":0", "PUBSUB", "NUMPAT")
	alice.want(":1", "EVAL", "return redis.call('publish', 'news', 'of alice')", "0")
	next("[pmessage * news of alice]")
	root.want("+OK", "SELECT", "alice/db0")
	root.want("+OK", "SET", "shared", "1")
	next("[pmessage * __keyspace@0__:shared set]")

	hears.want("+OK", "AUTH", "bob", "secret")
	alice.want(":0", "PUBLISH", "news", "of alice")
}

// What a script has done to Lua itself does not reach the scripts and functions of other users.
func TestScriptsOfUsers(t *testing.T) {
	login := users(t)
	alice, bob := login("alice"), login("bob")
	const attack = "string.__index.upper = function() return 'taken' end"
	alice.want("lib", "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('up', function() return string.upper('a') end)")
	alice.want("A", "FCALL", "up", "0")
	bob.do("EVAL", attack, "0")
	alice.want("A", "FCALL", "up", "0")
	bob.do("EVAL", attack, "0")
	alice.want("A", "EVAL", "return string.upper('a')", "0")
}
