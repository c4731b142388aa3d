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

const (
	scriptDefaults = 5000 // ms, lua-time-limit
	scriptBytes    = 192  // A known script takes about so much beside its text.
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
	bytes    int // of the texts, which are forgotten beyond caches.textLimit
	compiled int // bytes of the chunks
	machines map[machineKey]*machine
	libs     map[*db.DB]*libraries
	random   map[string]lua.Random // by user, so that a new machine does not repeat the numbers

	machineBytes int // of the idle machines, at the last trim
}

func newScripts(s *Server) scripts {
	r := scripts{s: s, random: make(map[string]lua.Random)}
	r.flush()
	return r
}

type script struct {
	sum, text string
	code      string     // text without its shebang
	chunk     *lua.Chunk // nil after trimCompiled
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
	if s.code = s.text; strings.HasPrefix(s.text, "#!") {
		line, _, _ := strings.Cut(s.text, "\n")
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
		s.code = s.text[len(line):]
	}
	if err := r.compile(s); err != nil {
		return nil, err
	}
	size, limit := len(text)+scriptBytes, r.s.caches.textLimit()
	if r.bytes+size > limit {
		r.dropForwarded()
	}
	if r.bytes += size; r.bytes > limit {
		clear(r.bySum)
		r.bytes, r.compiled = size, s.chunk.Size()
	}
	r.bySum[sum] = s
	return s, nil
}

// compile gives a script its chunk, unless it has it.
func (r *scripts) compile(s *script) error {
	if s.chunk != nil {
		return nil
	}
	chunk, err := lua.Compile(s.code, "@user_script", r.s.caches.scriptLimit())
	if err != nil {
		return fmt.Errorf("Error compiling script (new function): %w", err)
	}
	r.trimCompiled(chunk.Size())
	s.chunk, r.compiled = chunk, r.compiled+chunk.Size()
	return nil
}

// trimCompiled drops all chunks unless so many more bytes of them fit. Their scripts stay known.
func (r *scripts) trimCompiled(more int) {
	if r.compiled+more > r.s.caches.compiledLimit() {
		for _, s := range r.bySum {
			s.chunk = nil
		}
		r.compiled = 0
	}
}

// loadForwarded makes the script of an EVAL known that runs at another server, which reports its
// errors. It takes only short ones, and only while there is so much room that none displaces another.
func (r *scripts) loadForwarded(text []byte) {
	if len(text) > readSize || r.bytes > r.s.caches.textLimit()/2 || r.bySum[sumOf(text)] != nil {
		return
	}
	if s, err := r.load(text); err == nil {
		s.forwarded = true
	}
}

func (r *scripts) dropForwarded() {
	for sum, s := range r.bySum {
		if s.forwarded {
			if r.bytes -= len(s.text) + scriptBytes; s.chunk != nil {
				r.compiled -= s.chunk.Size()
			}
			delete(r.bySum, sum)
		}
	}
}

// flush forgets all scripts.
func (r *scripts) flush() {
	r.bySum, r.bytes, r.compiled, r.machineBytes = make(map[string]*script), 0, 0, 0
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
	var err error
	if len(a[0]) > 6 && is(a[0][:7], "evalsha") {
		if s = r.bySum[string(bytes.ToLower(a[1]))]; s == nil {
			c.fail("NOSCRIPT No matching script. Please use EVAL.")
			return
		}
	} else {
		s, err = r.load(a[1])
	}
	if err == nil {
		err = r.compile(s)
	}
	if err != nil {
		c.fail("ERR " + err.Error())
		return
	}
	chunk := s.chunk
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
			return l.Call(l.Load(chunk))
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
