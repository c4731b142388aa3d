package resp

import (
	"bytes"
	"crypto/sha1" //nolint:gosec // the name that Redis gives scripts
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/formats/lua"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Scripts in Lua run alone on their database, as a transaction does. One that runs into a limit
// is stopped, and nothing of it stays.

// Limits of scripts.
const (
	scriptMemory   = 256 << 20 // that one may use
	scriptsMemory  = 64 << 20  // of all that are known; then they are forgotten
	scriptDefaults = 5000      // ms, lua-time-limit
)

func scriptCommands() []commandRow {
	return []commandRow{
		{"eval", -3, write, 0, 0, 0, (*conn).eval},
		{"evalsha", -3, write, 0, 0, 0, (*conn).eval},
		{"eval_ro", -3, read, 0, 0, 0, (*conn).eval},
		{"evalsha_ro", -3, read, 0, 0, 0, (*conn).eval},
		{"script", -2, 0, 0, 0, 0, (*conn).script},
		{"fcall", -3, write, 0, 0, 0, (*conn).fcall},
		{"fcall_ro", -3, read, 0, 0, 0, (*conn).fcall},
		{"function", -2, write, 0, 0, 0, (*conn).function},
	}
}

// scripts are those that clients have sent, and what runs them. The loop uses them.
type scripts struct {
	s        *Server
	bySum    map[string]*script
	bytes    int
	machines map[machineKey]*machine
	libs     map[*db.DB]*libraries
	random   map[string]lua.Random // by user, so that a new machine does not repeat the numbers
}

func newScripts(s *Server) scripts {
	r := scripts{s: s, random: make(map[string]lua.Random)}
	r.flush()
	return r
}

type script struct {
	sum, text string
	chunk     *lua.Chunk
	readOnly  bool
	// forwarded says that only forwarded EVALs have brought it. Its clients send it again after
	// NOSCRIPT, so that their EVALSHA can go to the primary without the text.
	forwarded bool
}

func sumOf(text []byte) string {
	sum := sha1.Sum(text) //nolint:gosec // see above
	return fmt.Sprintf("%x", sum)
}

// load returns a script by its text, compiled.
func (r *scripts) load(text []byte) (*script, error) {
	sum := sumOf(text)
	if s := r.bySum[sum]; s != nil {
		s.forwarded = false
		return s, nil
	}
	s := &script{sum: sum, text: string(text)}
	code := s.text
	if strings.HasPrefix(code, "#!") {
		line, rest, _ := strings.Cut(code, "\n")
		engine, options, _ := strings.Cut(line, " ")
		if engine != "#!lua" {
			//lint:ignore ST1005 as Redis says it
			return nil, fmt.Errorf("Unexpected engine in script shebang: %s", engine)
		}
		if list, ok := strings.CutPrefix(options, "flags="); ok {
			for f := range strings.SplitSeq(list, ",") {
				if !strings.Contains(" no-writes allow-oom allow-stale no-cluster allow-cross-slot-keys ", " "+f+" ") {
					//lint:ignore ST1005 as Redis says it
					return nil, fmt.Errorf("Unexpected flag in script shebang: %s", f)
				}
				s.readOnly = s.readOnly || f == "no-writes"
			}
		} else if options != "" {
			//lint:ignore ST1005 as Redis says it
			return nil, fmt.Errorf("Unknown lua shebang option: %s", options)
		}
		code = "\n" + rest
	}
	var err error
	if s.chunk, err = lua.Compile(code, "@user_script", scriptMemory); err != nil {
		return nil, fmt.Errorf("Error compiling script (new function): %w", err)
	}
	size := len(text) + s.chunk.Size()
	if r.bytes+size > scriptsMemory {
		r.dropForwarded()
	}
	if r.bytes += size; r.bytes > scriptsMemory {
		clear(r.bySum)
		r.bytes = size
	}
	r.bySum[sum] = s
	return s, nil
}

// loadForwarded makes the script of an EVAL known that runs at another server, which reports its
// errors. It takes only short ones, and only while there is so much room that none displaces another.
func (r *scripts) loadForwarded(text []byte) {
	if len(text) > readSize || r.bytes > scriptsMemory/2 || r.bySum[sumOf(text)] != nil {
		return
	}
	if s, err := r.load(text); err == nil {
		s.forwarded = true
	}
}

func (r *scripts) dropForwarded() {
	for sum, s := range r.bySum {
		if s.forwarded {
			r.bytes -= len(s.text) + s.chunk.Size()
			delete(r.bySum, sum)
		}
	}
}

// flush forgets all scripts.
func (r *scripts) flush() {
	r.bySum, r.bytes = make(map[string]*script), 0
	r.machines, r.libs = make(map[machineKey]*machine), make(map[*db.DB]*libraries)
}

func (c *conn) script(_ *db.Tx, a [][]byte) {
	r := &c.l.s.scripts
	switch sub := a[1]; {
	case is(sub, "load") && len(a) == 3:
		if s, err := r.load(a[2]); err != nil {
			c.fail("ERR " + err.Error())
		} else {
			c.text(s.sum)
		}
	case is(sub, "exists") && len(a) > 2:
		c.array(len(a) - 2)
		for _, sum := range a[2:] {
			s := r.bySum[string(bytes.ToLower(sum))]
			if c.bool(s != nil); s != nil {
				s.forwarded = false // the client counts on it now
			}
		}
	case is(sub, "flush") && (len(a) == 2 || len(a) == 3 && (is(a[2], "sync") || is(a[2], "async"))):
		if c.mayAdmin(sub) {
			c.l.s.changeSetting(scriptFlush, "")
			c.ok()
			c.awaitLinks(c.l.s.o.Trusted)
		}
	case is(sub, "flush"):
		c.fail("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
	case is(sub, "kill") && len(a) == 2: // in a transaction
		c.fail(msgNotBusy)
	case is(sub, "help"):
		c.help("SCRIPT", "EXISTS <sha1> [<sha1> ...]", "FLUSH [ASYNC|SYNC]", "KILL", "LOAD <script>")
	default:
		c.fail("ERR unknown subcommand '" + string(sub) + "'. Try SCRIPT HELP.")
	}
}

func (c *conn) eval(tx *db.Tx, a [][]byte) {
	r := &c.l.s.scripts
	keys, ok := c.integer(a[2])
	if !ok || !c.keysOf(keys, a) {
		return
	}
	var s *script
	if len(a[0]) > 6 && is(a[0][:7], "evalsha") {
		if s = r.bySum[string(bytes.ToLower(a[1]))]; s == nil {
			c.fail("NOSCRIPT No matching script. Please use EVAL.")
			return
		}
	} else {
		var err error
		if s, err = r.load(a[1]); err != nil {
			c.fail("ERR " + err.Error())
			return
		}
	}
	run := scriptRun{tx: tx, readOnly: s.readOnly || a[0][len(a[0])-1]|0x20 == 'o'}
	c.runJob(func() {
		m := r.machine(c)
		c.runScript(m, run, s.sum, func(l *lua.State) lua.Value {
			l.Globals = m.scriptGlobals
			l.Set(l.Globals, keysName, pushList(l, a[3:3+keys]))
			l.Set(l.Globals, argvName, pushList(l, a[3+keys:]))
			defer l.Set(l.Globals, keysName, lua.Value{})
			defer l.Set(l.Globals, argvName, lua.Value{})
			m.run.pausable = true
			return l.Call(l.Load(s.chunk))
		})
	}, nil)
}

var keysName, argvName, errName = lua.Constant("KEYS"), lua.Constant("ARGV"), lua.Constant("err")

// keysOf looks whether a script's arguments may have so many keys.
func (c *conn) keysOf(keys int64, a [][]byte) bool {
	switch {
	case keys > int64(len(a)-3):
		c.fail("ERR Number of keys can't be greater than number of args")
	case keys < 0:
		c.fail("ERR Number of keys can't be negative")
	default:
		return true
	}
	return false
}

// runScript answers with what call returns. Nothing of a script stays when it was stopped, or when
// what it has added does not fit. In a transaction that holds for the whole transaction.
func (c *conn) runScript(m *machine, run scriptRun, name string, call func(*lua.State) lua.Value) {
	j := c.l.jobs.current
	from, messages := c.end(), len(j.messages)
	run.began = c.multi != nil
	answer := func() error {
		raised, err := m.protected(c, run, func(s *lua.State) {
			result := call(s)
			s.Push(result)
			w := luaWriter{c: c, s: s, resp3: m.run.client.proto == 3, counted: from}
			w.value(result, 0)
		})
		if raised != nil {
			c.rethrows = m.run.counted != nil && raised.Value.AsTable() == m.run.counted
			c.fail(fmt.Sprintf("%s script: %s, on %s:%d.", errorText(raised), name, raised.Source, raised.Line))
			c.rethrows = false
		}
		return err
	}
	var err error
	switch {
	case run.readOnly:
		err = answer()
	case c.multi != nil:
		err = answer()
		c.multi.abort, c.multi.grew = err, c.multi.grew || m.run.grew
	default:
		err = run.tx.Whole(func() error {
			if err := answer(); err != nil || !m.run.grew {
				return err
			}
			return fits(run.tx)
		})
	}
	if err != nil {
		c.truncate(from)
		j.messages = j.messages[:messages]
		c.err(err)
	}
}

// errorText words an error of a script as an error reply.
func errorText(e *lua.Error) string {
	const limit = 1 << 20
	prefix, text := "ERR ", e.Value.String()
	if t := e.Value.AsTable(); t != nil {
		var ok bool
		if text, ok = t.Field("err").ToString(); !ok {
			return "ERR unknown error"
		}
		prefix = ""
	}
	return prefix + lua.BeforeNUL(text[:min(len(text), limit)])
}
