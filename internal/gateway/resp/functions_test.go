package resp_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

const aLibrary = `#!lua name=mylib
local function add(keys, args) return redis.call('incrby', keys[1], args[1]) end
redis.register_function('add', add)
redis.register_function{function_name='look', callback=function(keys) return redis.call('get', keys[1]) end, flags={'no-writes'}, description='reads'}
redis.register_function{function_name='bad', callback=function(keys) return redis.call('set', keys[1], 'x') end, flags={'no-writes'}}
redis.register_function('fails', function() return redis.error_reply('MY boo') end)
redis.register_function('throws', function() error('boo') end)`

// Functions are loaded, called, listed and refused as in Redis.
func TestFunctionsLikeRedis(t *testing.T) {
	theirs := redis(t)
	addr, _ := start(t, resp.Options{})
	ours := dial(t, addr)
	lib := func(name, code string) string { return "#!lua name=" + name + "\n" + code }
	for _, proto := range []string{"2", "3"} {
		for _, c := range []*client{ours, theirs} {
			c.do("HELLO", proto)
			c.do("FLUSHALL")
			c.do("FUNCTION", "FLUSH")
		}
		for _, line := range [][]string{
			{"FUNCTION", "LIST"},
			{"FCALL", "add", "1", "n", "2"},
			{"FUNCTION", "LOAD", aLibrary},
			{"FUNCTION", "LOAD", aLibrary},
			{"FUNCTION", "LOAD", "REPLACE", aLibrary},
			{"FCALL", "add", "1", "n", "2"},
			{"FCALL", "add", "1", "n", "3"},
			{"FCALL_RO", "look", "1", "n"},
			{"FCALL_RO", "add", "1", "n", "3"},
			{"FCALL", "add", "x", "n"},
			{"FCALL", "add", "-1", "n"},
			{"FCALL", "add", "3", "n"},
			{"FCALL", "fails", "0"},
			{"FCALL", "throws", "0"},
			{"FCALL", "bad", "1", "n"},
			{"FCALL", "nope", "0"},
			{"EVAL_RO", "return redis.call('fcall','add',1,'n',1)", "0"},
			{"FUNCTION", "LIST", "x"},
			{"FUNCTION", "RESTORE", "x"},
			{"FUNCTION", "STATS"},
			{"FUNCTION", "LOAD", "return 1"},
			{"FUNCTION", "LOAD", "#!lua\nreturn 1"},
			{"FUNCTION", "LOAD", "#!python name=a\nreturn 1"},
			{"FUNCTION", "LOAD", lib("a b", "")},
			{"FUNCTION", "LOAD", lib("a-b", "")},
			{"FUNCTION", "LOAD", lib("a", "return 1")},
			{"FUNCTION", "LOAD", lib("a", "redis.register_function('add', function() return 1 end)")},
			{"FUNCTION", "LOAD", lib("other", "redis.register_function('one', function() return 1 end)")},
			{"FUNCTION", "LIST", "LIBRARYNAME", "oth*", "WITHCODE"},
			{"FUNCTION", "DELETE", "other"},
			{"FUNCTION", "DELETE", "other"},
			{"FCALL", "one", "0"},
			{"MULTI"},
			{"FCALL", "add", "1", "n", "1"},
			{"EXEC"},
			{"FLUSHALL"},
			{"FCALL", "add", "1", "n", "1"},
			{"FUNCTION", "FLUSH", "sync"},
			{"FCALL", "add", "1", "n", "1"},
			{"FUNCTION", "KILL"},
		} {
			if have, want := ours.do(line...), theirs.do(line...); have != want {
				t.Errorf("%s\n%q, Redis says\n%q", line, have, want)
			}
		}
	}
}

// Stored libraries may have syntax that Redis refuses.
func TestStoredLibraryBeyondLua51(t *testing.T) {
	addr, s := start(t, resp.Options{})
	d, err := db.OpenMemory(db.Options{})
	if err == nil {
		err = d.Update(t.Context(), func(tx *db.Tx) error {
			tx.SetLibrary("old", `#!lua name=old
				local text = '\321';;
				redis.log('loaded')
				redis.register_function
				('odd', function()
					for i = 1, 5 do
						if i % 2 == 0 then goto continue end
						local digit = load('return ' .. i)()
						text = text .. digit
						::continue::
					end
					return {text, select('#', unpack({}, 1, 10000))}
				end)`)
			tx.SetLibrary("broken", "#!lua name=broken\nlocal text = ('%s'):format(true)")
			return nil
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	s.put("db0", d)
	c := dial(t, addr)
	c.want("[A135 :10000]", "FCALL", "odd", "0")

	// One that does not load leaves the others alone, and can be read and replaced.
	c.send("FCALL", "other", "0")
	c.wantNext("-ERR Function not found; library broken: ")
	if list := c.do("FUNCTION", "LIST", "WITHCODE"); !strings.Contains(list, "format(true)") {
		t.Error(list)
	}
	c.want("broken", "FUNCTION", "LOAD", "REPLACE", "#!lua name=broken\nredis.register_function('other', function() return 1 end)")
	c.want(":1", "FCALL", "other", "0")
}

// Libraries belong to their database: they outlive the machine that runs them, come back from
// a dump wholly or not at all, and do no harm while they are loaded.
func TestLibraries(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("mylib", "FUNCTION", "LOAD", aLibrary)
	c.want("+OK", "SCRIPT", "FLUSH") // with the machine
	c.want(":1", "FCALL", "add", "1", "n", "1")
	c.want("+OK", "SELECT", "1")
	c.want("-ERR Function not found", "FCALL", "add", "1", "n", "1")
	c.want("second", "FUNCTION", "LOAD", "#!lua name=second\nredis.register_function('two', function() return 2 end)")
	c.want("+OK", "SELECT", "0")
	bytes := "#!lua name=bytes\nredis.register_function('bytes', function() return '\xff\x01' end)"
	c.want("bytes", "FUNCTION", "LOAD", bytes)
	dump := c.do("FUNCTION", "DUMP")
	if reply := c.do("FUNCTION", "RESTORE", dump); reply != "-ERR Library 'bytes' already exists" {
		t.Error(reply)
	}
	c.want("+OK", "SELECT", "1")
	c.want("+OK", "FUNCTION", "RESTORE", dump)
	c.want(":1", "FCALL", "add", "1", "n", "1")
	c.want(":2", "FCALL", "two", "0")
	c.want("+OK", "FUNCTION", "RESTORE", dump, "FLUSH")
	c.want("\xff\x01", "FCALL", "bytes", "0")
	c.want("-ERR Function not found", "FCALL", "two", "0")
	if reply := c.do("FUNCTION", "RESTORE", dump[:len(dump)-3]); !strings.HasPrefix(reply, "-ERR DUMP payload") {
		t.Error(reply)
	}
	for text, want := range map[string]string{
		"redis.call('set','a','b')": "variable 'call'",
		"x = 1":                     "readonly table",
		"redis.register_function('a b', function() end)":                          "letters, numbers",
		"redis.register_function('a')":                                            "single argument",
		"redis.register_function{function_name='a', callback=print, flags={'x'}}": "nonexistent global",
	} {
		if reply := c.do("FUNCTION", "LOAD", "#!lua name=x\n"+text); !strings.Contains(reply, want) {
			t.Errorf("%s: %s", text, reply)
		}
	}
	c.want("+OK", "CONFIG", "SET", "lua-time-limit", "100")
	if reply := c.do("FUNCTION", "LOAD", "#!lua name=x\nwhile true do end"); !strings.Contains(reply, "ran for more than") {
		t.Error(reply)
	}
	c.want(":2", "FCALL", "add", "1", "n", "1")
	if reply := c.do("EVAL", "redis.register_function('a', function() end)", "0"); !strings.Contains(reply, "attempt to call") {
		t.Error(reply)
	}
}
