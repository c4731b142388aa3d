package resp

import (
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/lua"
	"github.com/atollstore/atoll/internal/medium/db"
)

// This file defines what scripts see beyond Lua's libraries: the table redis, and global variables that cannot be
// changed.

// openGlobals makes the three sets of global variables.
func (m *machine) openGlobals() {
	s := m.state
	missing := s.Register(s.NewTable(0, 1), []lua.Entry{{Name: "__index", Function: missingGlobal}})
	m.scriptGlobals = s.Globals
	s.SetField(s.Globals, "pcall", s.Function(protectedCall))
	s.SetField(s.Globals, "redis", withConstants(s, m.library()).Value())
	s.SetField(s.Globals, "os", s.Register(s.NewTable(0, 1), []lua.Entry{{Name: "clock", Function: m.clock}}).Value())

	m.functionGlobals = s.NewTable(0, 0)
	for name, v := range m.scriptGlobals.All {
		s.Set(m.functionGlobals, name, v)
	}
	s.SetField(m.functionGlobals, "_G", m.functionGlobals.Value())

	loader := withConstants(s, []lua.Entry{{Name: "register_function", Function: m.register}, {Name: "log", Function: m.log}})
	loader.SetMetatable(missing)
	m.loaderGlobals = luaField(s, "redis", loader.Value()).AsTable()

	for _, globals := range []*lua.Table{m.scriptGlobals, m.functionGlobals, m.loaderGlobals} {
		globals.SetMetatable(missing)
		globals.Freeze()
		s.Set(s.Registry, globals.Value(), lua.Bool(true))
	}
}

// clock is os.clock of Redis 7.4: the seconds for which the script has run, without its pauses.
func (m *machine) clock(s *lua.State) int {
	return s.Return(lua.Number((time.Since(m.run.started) - m.run.paused).Seconds()))
}

func missingGlobal(s *lua.State) int {
	name, ok := s.Arg(2).ToString()
	if !ok {
		s.Errorf("the name of a global variable must be a string or number")
	}
	s.Errorf("Script attempted to access nonexistent global variable '%s'", lua.Excerpt(name))
	return 0
}

// protectedCall is pcall, which gives the errors of commands as their texts.
func protectedCall(s *lua.State) int {
	n := lua.ProtectedCall(s)
	if s.Arg(1).Truth() || s.Arg(2).Type() != lua.TypeTable {
		return n
	}
	text := s.Index(s.Arg(2), errName)
	if _, ok := text.ToString(); ok {
		return s.Return(lua.Bool(false), text)
	}
	return n + s.Return(text) // Redis does the same.
}

// withConstants returns a table redis that has some functions.
func withConstants(s *lua.State, functions []lua.Entry) *lua.Table {
	t := s.Register(s.NewTable(0, 0), functions)
	for level, name := range []string{"LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"} {
		s.SetField(t, name, lua.Int(level))
	}
	for flags, name := range []string{"REPL_NONE", "REPL_AOF", "REPL_REPLICA", "REPL_ALL"} {
		s.SetField(t, name, lua.Int(flags))
	}
	s.SetField(t, "REPL_SLAVE", t.Field("REPL_REPLICA"))
	s.SetField(t, "REDIS_VERSION_NUM", lua.Int(0x07000f))
	s.SetField(t, "REDIS_VERSION", s.String(redisVersion))
	return t
}

func (m *machine) library() []lua.Entry {
	return []lua.Entry{
		{Name: "call", Function: m.call},
		{Name: "pcall", Function: func(s *lua.State) int { return s.Return(m.command(s)) }},
		{Name: "error_reply", Function: errorReply},
		{Name: "status_reply", Function: statusReply},
		{Name: "sha1hex", Function: sha1Hex},
		{Name: "log", Function: m.log},
		{Name: "setresp", Function: m.setProtocol},
		{Name: "acl_check_cmd", Function: m.mayRun},
		{Name: "set_repl", Function: func(*lua.State) int { return 0 }},
		{Name: "replicate_commands", Function: func(s *lua.State) int { return s.Return(lua.Bool(true)) }},
		{Name: "breakpoint", Function: func(s *lua.State) int { return s.Return(lua.Bool(false)) }},
		{Name: "debug", Function: func(*lua.State) int { return 0 }},
	}
}

// require raises an error reply unless a condition holds.
func require(s *lua.State, ok bool, message string) {
	if !ok {
		s.Raise(luaError(s, "ERR "+message))
	}
}

const msgReplyArgs = "ERR wrong number or type of arguments"

func errorReply(s *lua.State) int {
	text, ok := s.Arg(1).AsString()
	if !ok || s.ArgCount() != 1 {
		return s.Return(luaError(s, msgReplyArgs))
	}
	s.Hold(len(text))
	code, message, found := strings.Cut(strings.TrimPrefix(lua.BeforeNUL(text), "-"), " ")
	if !found {
		code, message = "ERR", code
	}
	return s.Return(luaError(s, code+" "+strings.Trim(message, "\r\n")))
}

func statusReply(s *lua.State) int {
	if s.Arg(1).Type() != lua.TypeString || s.ArgCount() != 1 {
		return s.Return(luaError(s, msgReplyArgs))
	}
	return s.Return(luaField(s, "ok", s.Arg(1)))
}

func sha1Hex(s *lua.State) int {
	require(s, s.ArgCount() == 1, "wrong number of arguments")
	text, _ := s.Arg(1).ToString()
	s.Hold(len(text))
	return s.Return(s.String(sumOf([]byte(text))))
}

// integerArg returns argument i as an integer, or 0 if it is not a number.
func integerArg(s *lua.State, i int) int64 {
	f, _ := s.Arg(i).ToNumber()
	return lua.Truncate(f)
}

// log implements redis.log. It accepts any arguments: stored libraries may rely on that.
func (m *machine) log(s *lua.State) int {
	text, _ := s.Arg(2).ToString()
	m.server.log.Debug("script logged", "text", lua.Excerpt(text))
	return 0
}

func (m *machine) setProtocol(s *lua.State) int {
	require(s, s.ArgCount() == 1, "redis.setresp() requires one argument.")
	version := integerArg(s, 1)
	require(s, version == 2 || version == 3, "RESP version must be 2 or 3.")
	m.run.client.proto = int(version)
	return 0
}

func (m *machine) mayRun(s *lua.State) int {
	a, problem := m.commandArgs(s)
	require(s, problem == "", problem)
	cmd := m.server.find(a[0])
	require(s, cmd != nil, "Invalid command passed to redis.acl_check_cmd()")
	return s.Return(lua.Bool(cmd.flags&write == 0 || m.run.client.db.Writer))
}

// call is redis.call, which raises the errors that redis.pcall returns.
func (m *machine) call(s *lua.State) int {
	v := m.command(s)
	if t := v.AsTable(); t != nil && !t.Field("err").IsNil() {
		if m.run.client.failed {
			m.run.counted = t
		}
		s.Raise(v)
	}
	return s.Return(v)
}

// commandArgs returns the arguments of a command, which are valid until the next one.
func (m *machine) commandArgs(s *lua.State) (a [][]byte, problem string) {
	const numberBytes, sliceBytes = 24, 24
	n, size := s.ArgCount(), 0
	if n == 0 {
		return nil, "Please specify at least one argument for this redis lib call"
	}
	for i := 1; i <= n; i++ {
		if text, ok := s.Arg(i).AsString(); ok {
			size += len(text)
		} else if s.Arg(i).Type() == lua.TypeNumber {
			size += numberBytes
		} else {
			return nil, "Lua redis lib command arguments must be strings or integers"
		}
	}
	s.Hold(size + n*sliceBytes)
	a, data := slices.Grow(m.args[:0], n), slices.Grow(m.argBytes[:0], size+1)
	for i := 1; i <= n; i++ {
		from := len(data)
		if f, ok := s.Arg(i).AsNumber(); !ok {
			text, _ := s.Arg(i).AsString()
			data = append(data, text...)
		} else if whole := lua.Truncate(f); float64(whole) == f && whole != 0 && -1e15 < f && f < 1e15 {
			data = appendFloat(data, f)
		} else {
			data = lua.AppendFloat(data, f, 17)
		}
		a = append(a, data[from:len(data):len(data)])
	}
	if size+n*sliceBytes <= readSize {
		m.args, m.argBytes = a, data
	} else {
		m.args = nil // The slice may point into data now.
	}
	return a, ""
}

// allowed are the commands without a database that scripts may use.
const allowed = " publish spublish ping echo time "

func allowedInScripts(cmd *command) bool {
	switch {
	case cmd.flags&(now|notMulti) != 0, cmd.flags&blocking != 0 && cmd.name[0] != 'x' && !strings.HasSuffix(cmd.name, "mpop"), runsLua(cmd):
		return false
	}
	return cmd.flags&(read|write) != 0 || strings.Contains(allowed, " "+cmd.name+" ")
}

// command runs the command that a script has called, and returns its reply.
func (m *machine) command(s *lua.State) lua.Value {
	r := &m.run
	r.client.failed, r.client.failures = false, nil
	a, problem := m.commandArgs(s)
	if problem != "" {
		return luaError(s, "ERR "+problem)
	}
	cmd := m.server.find(a[0])
	switch {
	case r.loading != nil:
		return luaError(s, "ERR redis.call and redis.pcall can only be called inside a function")
	case cmd == nil || cmd.lacksSubcommand(a):
		return luaError(s, "ERR Unknown Redis command called from script")
	case wrongArity(cmd.arity, len(a)) || cmd.subcommandProblem(a) != "":
		return luaError(s, "ERR Wrong number of args calling Redis command from script")
	case !allowedInScripts(cmd):
		return luaError(s, "ERR This Redis command is not allowed from script")
	case cmd.flags&write != 0 && r.readOnly:
		return luaError(s, "ERR Write commands are not allowed from read-only scripts.")
	case cmd.name == "publish" || cmd.name == "spublish": // The message waits for the script's end.
		size := int(sizeOf(a)) + messageBytes
		s.Retain(size)
		m.server.l.jobs.current.messageBytes += size
	}
	c := r.client
	c.out, c.cut, c.last = c.out[:0], false, cmd.name
	need := cmd.demand(a)
	unprepared := need != reads && !c.db.DB.Prepared()
	beginsByGrowing := need >= grows && !r.began
	if unprepared || beginsByGrowing && c.db.DB.Full() {
		c.err(atoll.ErrNoSpace) // redis.pcall can catch this error.
	} else {
		r.grew, r.began = r.grew || need >= grows, r.began || need != reads
		r.tx.Next()
		if err := r.execute(cmd, a); err != nil {
			s.Abort(err)
		}
		r.countRecords(s)
	}
	if c.cut {
		c.out = nil
		if cmd.flags&write != 0 { // A command such as LPOP would lose its elements.
			s.Abort(lua.ErrMemory)
		}
		return luaError(s, "ERR the reply is too large")
	}
	s.Hold(len(c.out))
	v, _ := luaReply(s, c.out)
	if cap(c.out) > readSize {
		c.out = nil
	}
	return v
}

// countRecords charges the script for what the database keeps in memory until it is unlocked: the records that its
// commands have read or written.
func (r *scriptRun) countRecords(s *lua.State) {
	step := r.client.l.s.caches.scriptLimit() / 32
	estimate := r.tx.MemoryEstimate()
	if estimate < r.records.estimate+max(step, r.records.charged/8) {
		return
	}
	r.records.estimate = estimate
	if more := r.tx.Memory() - r.records.before - r.records.charged; more > 0 {
		r.records.charged += more
		s.Retain(more)
	}
}

// execute runs a command, and returns an error if that has aborted the unit. A fault of ours must not be taken for an
// error of the script.
func (r *scriptRun) execute(cmd *command, a [][]byte) (err error) {
	defer func() {
		p := recover()
		if aborted, ok := p.(db.Aborted); ok {
			err = aborted.Err
		} else if p != nil {
			r.fault = p
			panic(p)
		}
	}()
	r.client.execute(cmd, r.tx, a)
	return nil
}
