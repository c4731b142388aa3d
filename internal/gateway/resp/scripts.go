package resp

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha1" //nolint:gosec // the name that Redis gives scripts
	"errors"
	"fmt"
	"runtime/metrics"
	"strings"
	"sync"
	"time"

	lua "github.com/yuin/gopher-lua"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/budget"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Scripts in Lua run in the loop, alone on their database, as a transaction does. One that
// runs into a limit is stopped, and nothing of it stays.

// Limits of scripts.
const (
	scriptMemory   = 256 << 20 // that one may add to the heap, about
	scriptsMemory  = 64 << 20  // of all that are known; then they are forgotten
	scriptWatch    = 5 * time.Millisecond
	scriptString   = 64 << 20 // made at once
	scriptDefaults = 5000     // ms, lua-time-limit
)

func scriptCommands() []command {
	return []command{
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
	s     *Server
	bySum map[string]*script
	bytes int
	vm    *lua.LState // nil until it is needed
	user  string      // whose scripts have run in it
	safe  *lua.LTable // the global names that scripts see
	libs  map[*db.DB]*libraries

	// Of the script that runs.
	c        *conn // runs its commands
	tx       *db.Tx
	readOnly bool
	grew     bool     // it has run a command that needs space
	began    bool     // something may have changed, so a lack of space takes all back
	loading  *library // that is being read: no commands then
	fault    any      // what a command panicked with
}

type script struct {
	sum, text string
	proto     *lua.FunctionProto
	readOnly  bool
}

func sumOf(text []byte) string {
	sum := sha1.Sum(text) //nolint:gosec // see above
	return fmt.Sprintf("%x", sum)
}

// load returns a script by its text, compiled.
func (r *scripts) load(text []byte) (*script, error) {
	sum := sumOf(text)
	if s := r.bySum[sum]; s != nil {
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
	if s.proto, err = compile(code, "user_script"); err != nil {
		return nil, fmt.Errorf("Error compiling script (new function): user_script: %s", strings.TrimSpace(err.Error()))
	}
	if r.bytes += len(text) * 8; r.bytes > scriptsMemory {
		r.flush()
		r.bytes = len(text) * 8
	}
	r.bySum[sum] = s
	return s, nil
}

// flush forgets all scripts.
func (r *scripts) flush() {
	r.bySum, r.bytes, r.libs = make(map[string]*script), 0, nil
	if r.vm != nil {
		r.vm.Close()
		r.vm = nil
	}
}

// serve gives up the machine when another user has had it: a script can leave things in it that
// would run with the rights of the next.
func (r *scripts) serve(user string) {
	if r.vm != nil && r.user != user {
		r.vm.Close()
		r.vm = nil
	}
	r.user = user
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
			c.bool(r.bySum[string(bytes.ToLower(sum))] != nil)
		}
	case is(sub, "flush") && (len(a) == 2 || len(a) == 3 && (is(a[2], "sync") || is(a[2], "async"))):
		if c.mayAdmin(sub) {
			r.flush()
			c.ok()
		}
	case is(sub, "flush"):
		c.fail("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
	case is(sub, "kill") && len(a) == 2: // who runs one has the loop
		c.fail("NOTBUSY No scripts in execution right now.")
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
	r.readOnly = s.readOnly || a[0][len(a[0])-1]|0x20 == 'o'
	c.runScript(tx, func() error {
		return r.run(c, tx, "user_script", s.sum, func(l *lua.LState) int {
			f := l.NewFunctionFromProto(s.proto)
			f.Env = r.env(a[3:3+keys], a[3+keys:])
			l.Push(f)
			return 0
		})
	})
}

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

// runScript runs a script of which nothing stays when it ran into a limit, or when what it
// has added does not fit. In a transaction that holds for the whole transaction.
func (c *conn) runScript(tx *db.Tx, run func() error) {
	r := &c.l.s.scripts
	from := len(c.out)
	var err error
	switch r.grew, r.began = false, c.multi != nil; {
	case r.readOnly:
		err = run()
	case c.multi != nil:
		err = run()
		c.multi.abort, c.multi.grew = err, c.multi.grew || r.grew
	default:
		err = tx.Whole(func() error {
			if err := run(); err != nil || !r.grew {
				return err
			}
			return fits(tx)
		})
	}
	if err != nil {
		c.out = c.out[:from]
		c.err(err)
	}
}

// run runs a script and answers with what it returns. An error says that it ran into a
// limit, and may have done half of its work. Kind and name are for messages; push puts what
// is to be called on the stack, with the returned number of arguments.
func (r *scripts) run(c *conn, tx *db.Tx, kind, name string, push func(*lua.LState) int) error {
	v, resp3, failed, err := r.protected(c, tx, push)
	switch {
	case err != nil:
		return err
	case failed != nil:
		c.fail(scriptError(failed, kind, name))
	default:
		c.luaValue(v, resp3, 0)
	}
	return nil
}

// protected calls something in Lua within the limits. It returns a value, and whether the
// script has asked for version 3 of the protocol; or how it failed; or an error as run does.
func (r *scripts) protected(c *conn, tx *db.Tx, push func(*lua.LState) int) (v lua.LValue, resp3 bool, failed, err error) {
	if r.serve(c.user); r.vm == nil {
		r.open()
	}
	l := r.vm
	limit := parseMeasure(r.s.config["lua-time-limit"])
	if limit <= 0 {
		limit = scriptDefaults
	}
	ctx, cancel := context.WithTimeoutCause(context.Background(), time.Duration(limit)*time.Millisecond,
		fmt.Errorf("the script ran for more than lua-time-limit (%d ms) and was stopped; nothing of it was done", limit))
	defer cancel()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	defer watchMemory(stop, c.mem.share)()
	r.tx, r.fault = tx, nil
	r.c = &conn{l: c.l, fd: -1, in: true, used: [2]*db.DB{c.db.DB}, db: c.db, dbName: c.dbName, user: c.user, known: true, proto: 2, multi: &multi{running: true}, parser: parser{limit: c.parser.limit}}
	l.SetContext(ctx)
	v = lua.LNil
	if failed = l.PCall(push(l), 1, nil); failed == nil {
		v = l.Get(-1)
	}
	l.RemoveContext()
	l.SetTop(0)
	resp3 = r.c.proto == 3
	r.tx, r.c = nil, nil
	if r.fault != nil {
		panic(r.fault)
	}
	if ctx.Err() != nil {
		r.vm.Close()
		r.vm = nil // nobody knows what it was about to do
		return nil, false, nil, context.Cause(ctx)
	}
	return v, resp3, failed, nil
}

// watchMemory stops a script that runs for a while and uses much memory. Until then what it uses
// counts in share, so that caches give way; it cannot wait. What it returns ends the watch.
func watchMemory(stop context.CancelCauseFunc, share *budget.Share) func() {
	var w struct {
		sync.Mutex
		first uint64
		claim budget.Claim
		timer *time.Timer // nil when the watch has ended
	}
	w.Lock()
	defer w.Unlock()
	w.claim = share.Claim()
	w.timer = time.AfterFunc(scriptWatch, func() {
		m := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
		metrics.Read(m)
		used := m[0].Value.Uint64()
		w.Lock()
		defer w.Unlock()
		w.first = cmp.Or(w.first, used)
		switch grown := int64(used - w.first); {
		case w.timer == nil:
		case grown > scriptMemory:
			stop(fmt.Errorf("the script used more than %d MB and was stopped; nothing of it was done", scriptMemory>>20))
		default:
			w.claim.Set(max(grown, 0))
			w.timer.Reset(scriptWatch)
		}
	})
	return func() {
		w.Lock()
		defer w.Unlock()
		w.timer.Stop()
		w.timer = nil
		w.claim.Release()
	}
}

// scriptError words an error of a script as Redis does.
func scriptError(err error, kind, name string) string {
	msg, line := err.Error(), "1"
	var e *lua.ApiError
	if errors.As(err, &e) {
		msg = lua.LVAsString(e.Object)
		if t, ok := e.Object.(*lua.LTable); ok {
			msg = lua.LVAsString(t.RawGetString("err"))
			if at := lua.LVAsString(t.RawGetString("line")); at != "" {
				line = at
			}
			return msg + " script: " + name + ", on @" + kind + ":" + line + "."
		}
	}
	if rest, ok := strings.CutPrefix(msg, kind+":"); ok {
		line, _, _ = strings.Cut(rest, ":")
	}
	return "ERR " + msg + " script: " + name + ", on @" + kind + ":" + line + "."
}

// allowed are the commands without a database that scripts may use.
const allowed = " publish spublish ping echo time "

// call runs redis.call, and redis.pcall, which gives errors as values.
func (r *scripts) call(l *lua.LState, raise bool) int {
	v := r.command(l)
	if t, ok := v.(*lua.LTable); ok && raise && t.RawGetString("err") != lua.LNil {
		at := strings.TrimSuffix(l.Where(1)[strings.IndexByte(l.Where(1), ':')+1:], ":")
		t.RawSetString("line", lua.LString(at))
		l.Error(t, 0)
	}
	l.Push(v)
	return 1
}

func luaError(msg string) *lua.LTable {
	t := &lua.LTable{Metatable: lua.LNil}
	t.RawSetString("err", lua.LString(msg))
	return t
}

func (r *scripts) command(l *lua.LState) lua.LValue {
	n := l.GetTop()
	if r.loading != nil {
		return luaError("ERR redis.call and redis.pcall can only be called inside a function")
	}
	if n == 0 {
		return luaError("ERR Please specify at least one argument for this redis lib call")
	}
	a := make([][]byte, n)
	for i := range a {
		switch v := l.Get(i + 1).(type) {
		case lua.LString:
			a[i] = []byte(v)
		case lua.LNumber:
			a[i] = appendFloat(nil, float64(v))
		default:
			return luaError("ERR Lua redis lib command arguments must be strings or integers")
		}
	}
	cmd := r.s.find(a[0])
	switch {
	case cmd == nil:
		return luaError("ERR Unknown Redis command called from script")
	case cmd.arity > 0 && n != cmd.arity || n < -cmd.arity:
		return luaError("ERR Wrong number of args calling Redis command from script")
	case cmd.flags&(now|notMulti) != 0, cmd.flags&blocking != 0 && cmd.name[0] != 'x', cmd.flags&(read|write) == 0 && !strings.Contains(allowed, " "+cmd.name+" "), strings.HasPrefix(cmd.name, "eval"), cmd.name[0] == 'f' && cmd.name != "flushall" && cmd.name != "flushdb":
		return luaError("ERR This Redis command is not allowed from script")
	case cmd.flags&write != 0 && r.readOnly:
		return luaError("ERR Write commands are not allowed from read-only scripts.")
	}
	c := r.c
	c.out, c.cut, c.last = c.out[:0], false, cmd.name
	if need := cmd.demand(a); need != reads && !c.db.DB.Prepared() || need >= grows && !r.began && c.db.DB.Full() {
		c.err(atoll.ErrNoSpace) // which redis.pcall can catch
	} else {
		r.grew, r.began = r.grew || need >= grows, r.began || need != reads
		r.tx.Next()
		r.execute(cmd, a)
	}
	if c.cut {
		return luaError("ERR the reply is too large")
	}
	v, _ := luaReply(c.out)
	return v
}

// execute runs a command. A fault of ours must not be taken for an error of the script,
// which could go on after it.
func (r *scripts) execute(cmd *command, a [][]byte) {
	defer func() {
		if p := recover(); p != nil {
			r.fault = p
			panic(p)
		}
	}()
	cmd.run(r.c, r.tx, a)
}
