package resp

import (
	"bytes"
	"errors"
	"reflect"
	"strconv"
	"strings"

	lua "github.com/yuin/gopher-lua"
	"github.com/yuin/gopher-lua/parse"
)

// What scripts see of the world, and how values go in and out.

// maxLuaDepth limits tables in tables.
const maxLuaDepth = 100

// maxSyntaxDepth limits what is inside one another in a text, where an expression counts three
// times. The compiler calls itself for each, and a stack that is full ends the process.
const maxSyntaxDepth = 10_000

// compile makes a function of a text.
func compile(code, name string) (*lua.FunctionProto, error) {
	chunk, err := parse.Parse(strings.NewReader(code), name)
	if err != nil {
		return nil, err
	}
	if deeper(reflect.ValueOf(chunk), maxSyntaxDepth) {
		return nil, errors.New("chunk has too many syntax levels")
	}
	return lua.Compile(chunk, name)
}

// deeper reports whether a tree has more than some levels.
func deeper(v reflect.Value, levels int) (found bool) {
	if levels == 0 {
		return true
	}
	switch v.Kind() {
	case reflect.Interface, reflect.Pointer:
		found = deeper(v.Elem(), levels-1)
	case reflect.Slice:
		for i := 0; i < v.Len() && !found; i++ {
			found = deeper(v.Index(i), levels-1)
		}
	case reflect.Struct:
		for i := 0; i < v.NumField() && !found; i++ {
			found = deeper(v.Field(i), levels-1)
		}
	}
	return found
}

// open makes the machine.
func (r *scripts) open() {
	l := lua.NewState(lua.Options{SkipOpenLibs: true, CallStackSize: 1000, RegistrySize: 4 << 10, RegistryMaxSize: 1 << 20, RegistryGrowStep: 4 << 10})
	r.vm = l
	for name, lib := range map[string]lua.LGFunction{
		"": lua.OpenBase, lua.TabLibName: lua.OpenTable, lua.StringLibName: lua.OpenString, lua.MathLibName: lua.OpenMath, lua.CoroutineLibName: lua.OpenCoroutine,
	} {
		l.Push(l.NewFunction(lib))
		l.Push(lua.LString(name))
		l.Call(1, 0)
	}
	readonly := l.NewFunction(func(l *lua.LState) int {
		l.RaiseError("Attempt to modify a readonly table")
		return 0
	})
	protect := func(t lua.LValue) *lua.LTable { // one that reads from t and cannot be written
		p, m := l.NewTable(), l.NewTable()
		m.RawSetString("__index", t)
		m.RawSetString("__newindex", readonly)
		m.RawSetString("__metatable", lua.LFalse)
		p.Metatable = m
		return p
	}
	r.safe = l.NewTable()
	for _, name := range strings.Fields("assert error getmetatable ipairs next pairs pcall rawequal rawget select setmetatable tonumber tostring type unpack xpcall _VERSION") {
		r.safe.RawSetString(name, l.GetGlobal(name))
	}
	r.safe.RawSetString("pcall", l.NewFunction(guarded(l.GetGlobal("pcall"))))
	tables := l.GetGlobal(lua.TabLibName).(*lua.LTable)
	tables.RawSetString("concat", l.NewFunction(joining(tables.RawGetString("concat").(*lua.LFunction).GFunction)))
	text := l.GetGlobal(lua.StringLibName).(*lua.LTable)
	text.RawSetString("rep", l.NewFunction(repeat))
	text.RawSetString("__metatable", lua.LFalse) // it is that of all strings
	for _, name := range []string{lua.TabLibName, lua.StringLibName, lua.MathLibName, lua.CoroutineLibName} {
		r.safe.RawSetString(name, protect(l.GetGlobal(name)))
	}
	r.safe.RawSetString("rawset", l.NewFunction(func(l *lua.LState) int {
		t := l.CheckTable(1)
		if m, ok := t.Metatable.(*lua.LTable); ok && m.RawGetString("__metatable") == lua.LFalse {
			l.RaiseError("Attempt to modify a readonly table")
		}
		t.RawSet(l.CheckAny(2), l.CheckAny(3))
		l.SetTop(1)
		return 1
	}))
	for name, lib := range map[string]map[string]lua.LGFunction{"redis": r.library(), "cjson": jsonLibrary(), "bit": bitLibrary(), "struct": structLibrary(), "cmsgpack": packLibrary()} {
		t := l.SetFuncs(l.NewTable(), lib)
		switch name {
		case "redis":
			setConstants(t)
		case "cjson":
			t.RawSetString("null", &lua.LUserData{Value: jsonNull{}, Env: l.NewTable(), Metatable: lua.LNil})
			l.SetGlobal("cjson", t)
		}
		r.safe.RawSetString(name, protect(t))
	}
	missing := l.NewTable()
	missing.RawSetString("__index", l.NewFunction(func(l *lua.LState) int {
		l.RaiseError("Script attempted to access nonexistent global variable '%s'", lua.LVAsString(l.Get(2)))
		return 0
	}))
	r.safe.Metatable = missing
	l.SetGlobal("readonly", readonly)
}

// setConstants gives the table redis what is no function in it.
func setConstants(t *lua.LTable) {
	for name, n := range map[string]int{"LOG_DEBUG": 0, "LOG_VERBOSE": 1, "LOG_NOTICE": 2, "LOG_WARNING": 3,
		"REPL_NONE": 0, "REPL_AOF": 1, "REPL_SLAVE": 2, "REPL_REPLICA": 2, "REPL_ALL": 3, "REDIS_VERSION_NUM": 0x07000f} {
		t.RawSetString(name, lua.LNumber(n))
	}
	t.RawSetString("REDIS_VERSION", lua.LString(redisVersion))
}

// guarded is pcall, which gives errors of commands as their texts.
func guarded(pcall lua.LValue) lua.LGFunction {
	return func(l *lua.LState) int {
		n := l.GetTop()
		l.Insert(pcall, 1)
		l.Call(n, lua.MultRet)
		if t, ok := l.Get(2).(*lua.LTable); ok && l.Get(1) == lua.LFalse {
			if text, ok := t.RawGetString("err").(lua.LString); ok {
				l.Replace(2, text)
			}
		}
		return l.GetTop()
	}
}

// fitting stops a function that is making a string when that has too many bytes.
func fitting(l *lua.LState, n int) {
	if n > scriptString {
		l.RaiseError("resulting string too large")
	}
}

// joining is table.concat, which looks at the size first.
func joining(concat lua.LGFunction) lua.LGFunction {
	return func(l *lua.LState) int {
		t, sep, n := l.CheckTable(1), l.OptString(2, ""), 0
		for i, last := max(1, l.OptInt(3, 1)), min(t.Len(), l.OptInt(4, t.Len())); i <= last; i++ {
			s, _ := t.RawGetInt(i).(lua.LString)
			n += len(s) + len(sep)
		}
		fitting(l, n)
		return concat(l)
	}
}

func repeat(l *lua.LState) int {
	s, n := l.CheckString(1), l.CheckInt(2)
	if n > 0 && len(s) > scriptString/n {
		l.RaiseError("resulting string too large")
	}
	l.Push(lua.LString(strings.Repeat(s, max(n, 0))))
	return 1
}

// env makes the global names of one run.
func (r *scripts) env(keys, args [][]byte) *lua.LTable {
	l := r.vm
	env, m := l.NewTable(), l.NewTable()
	for name, list := range map[string][][]byte{"KEYS": keys, "ARGV": args} {
		t := l.CreateTable(len(list), 0)
		for _, p := range list {
			t.Append(lua.LString(p))
		}
		env.RawSetString(name, t)
	}
	env.RawSetString("_G", env)
	load := l.NewFunction(func(l *lua.LState) int {
		proto, err := compile(l.CheckString(1), l.OptString(2, "user_script"))
		if err != nil {
			l.Push(lua.LNil)
			l.Push(lua.LString(err.Error()))
			return 2
		}
		f := l.NewFunctionFromProto(proto)
		f.Env = env
		l.Push(f)
		return 1
	})
	env.RawSetString("loadstring", load)
	env.RawSetString("load", load)
	m.RawSetString("__index", r.safe)
	m.RawSetString("__newindex", l.GetGlobal("readonly"))
	m.RawSetString("__metatable", lua.LFalse)
	env.Metatable = m
	return env
}

// library is redis.
func (r *scripts) library() map[string]lua.LGFunction {
	none := func(*lua.LState) int { return 0 }
	yes := func(l *lua.LState) int { l.Push(lua.LTrue); return 1 }
	reply := func(field string) lua.LGFunction {
		return func(l *lua.LState) int {
			text, ok := l.Get(1).(lua.LString)
			if !ok || l.GetTop() != 1 {
				l.Push(luaError("ERR wrong number or type of arguments"))
				return 1
			}
			if field == "err" {
				if text = lua.LString(strings.TrimPrefix(string(text), "-")); !strings.Contains(string(text), " ") {
					text = "ERR " + text
				}
			}
			t := l.NewTable()
			t.RawSetString(field, text)
			l.Push(t)
			return 1
		}
	}
	return map[string]lua.LGFunction{
		"call":         func(l *lua.LState) int { return r.call(l, true) },
		"pcall":        func(l *lua.LState) int { return r.call(l, false) },
		"error_reply":  reply("err"),
		"status_reply": reply("ok"),
		"sha1hex": func(l *lua.LState) int {
			if l.GetTop() != 1 {
				l.RaiseError("wrong number of arguments")
			}
			l.Push(lua.LString(sumOf([]byte(lua.LVAsString(l.Get(1))))))
			return 1
		},
		"log": func(l *lua.LState) int {
			r.s.log.Debug("script logged", "text", lua.LVAsString(l.Get(2)))
			return 0
		},
		"setresp": func(l *lua.LState) int {
			n := l.CheckInt(1)
			if n != 2 && n != 3 {
				l.Error(luaError("ERR RESP version must be 2 or 3."), 0)
			}
			r.c.proto = n
			return 0
		},
		"replicate_commands": yes, "breakpoint": none, "debug": none, "set_repl": none,
	}
}

// luaReply makes a value of a reply, and returns what is behind that.
func luaReply(p []byte) (lua.LValue, []byte) {
	line, rest, _ := bytes.Cut(p, []byte("\r\n"))
	if len(line) == 0 {
		return lua.LNil, nil
	}
	text := string(line[1:])
	n, _ := strconv.Atoi(text)
	table := func(field string, v lua.LValue) lua.LValue {
		t := &lua.LTable{Metatable: lua.LNil}
		t.RawSetString(field, v)
		return t
	}
	switch line[0] {
	case '+':
		return table("ok", lua.LString(text)), rest
	case '-':
		return luaError(text), rest
	case ':':
		f, _ := strconv.ParseInt(text, 10, 64)
		return lua.LNumber(f), rest
	case ',':
		f, _ := strconv.ParseFloat(text, 64)
		return table("double", lua.LNumber(f)), rest
	case '#':
		return lua.LBool(text == "t"), rest
	case '_':
		return lua.LNil, rest
	case '$', '=':
		if n < 0 {
			return lua.LFalse, rest
		}
		return lua.LString(rest[:n]), rest[n+2:]
	}
	if n < 0 {
		return lua.LFalse, rest
	}
	t := &lua.LTable{Metatable: lua.LNil}
	for i := range n {
		var k, v lua.LValue
		switch k, rest = luaReply(rest); line[0] {
		case '%':
			v, rest = luaReply(rest)
			t.RawSet(k, v)
		case '~':
			t.RawSet(k, lua.LTrue)
		default:
			t.RawSetInt(i+1, k)
		}
	}
	switch line[0] {
	case '%':
		return table("map", t), rest
	case '~':
		return table("set", t), rest
	}
	return t, rest
}

// luaValue answers with a value. resp3 says that the script has asked for version 3.
func (c *conn) luaValue(v lua.LValue, resp3 bool, depth int) {
	if c.flooded() { // tables may be in themselves
		return
	}
	switch v := v.(type) {
	case lua.LString:
		c.text(string(v))
	case lua.LNumber:
		c.int(int64(v))
	case lua.LBool:
		switch {
		case resp3 && c.proto == 3 && bool(v):
			c.out = append(c.out, "#t\r\n"...)
		case resp3 && c.proto == 3:
			c.out = append(c.out, "#f\r\n"...)
		case resp3 || bool(v):
			c.bool(bool(v))
		default:
			c.null()
		}
	case *lua.LTable:
		if depth > maxLuaDepth {
			c.fail("ERR reached lua stack limit")
			return
		}
		c.luaTable(v, resp3, depth+1)
	default:
		c.null()
	}
}

func (c *conn) luaTable(t *lua.LTable, resp3 bool, depth int) {
	if s, ok := t.RawGetString("err").(lua.LString); ok {
		c.fail(strings.TrimPrefix(string(s), "-"))
		return
	}
	if s, ok := t.RawGetString("ok").(lua.LString); ok {
		c.status(strings.NewReplacer("\r", " ", "\n", " ").Replace(string(s)))
		return
	}
	if f, ok := t.RawGetString("double").(lua.LNumber); ok {
		c.double(float64(f))
		return
	}
	each := func(m *lua.LTable, pairs bool) (n int) {
		m.ForEach(func(k, v lua.LValue) {
			n++
			c.luaValue(k, resp3, depth)
			if pairs {
				c.luaValue(v, resp3, depth)
			}
		})
		return n
	}
	if m, ok := t.RawGetString("map").(*lua.LTable); ok {
		n := 0
		m.ForEach(func(_, _ lua.LValue) { n++ })
		c.mapping(n)
		each(m, true)
		return
	}
	if m, ok := t.RawGetString("set").(*lua.LTable); ok {
		n := 0
		m.ForEach(func(_, _ lua.LValue) { n++ })
		c.set(n)
		each(m, false)
		return
	}
	n := 0
	for t.RawGetInt(n+1) != lua.LNil {
		n++
	}
	c.array(n)
	for i := range n {
		c.luaValue(t.RawGetInt(i+1), resp3, depth)
	}
}
