package resp

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/formats/lua"
	"github.com/atollstore/atoll/internal/medium/db"
)

//lint:file-ignore ST1005 errors are worded as Redis does

// Functions lie in libraries, which belong to the selected database: FUNCTION LOAD makes them
// durable, and versions and clones of the database have them.

// libraries are those of a database, read into the machine.
type libraries struct {
	vm     *machine             // that their functions are of
	list   []*library           // by name
	byName map[string]*function // in lower case
}

type library struct {
	name, text string
	functions  []*function
	broken     error      // why a stored library has no functions
	callbacks  *lua.Table // has those of the functions, for the machine to count them
}

type function struct {
	name, about string
	flags       []string
	call        lua.Value
}

const functionFlags = " no-writes allow-oom allow-stale no-cluster allow-cross-slot-keys "

// librariesMagic begins what FUNCTION DUMP returns, in front of a list of texts as JSON,
// in base64 as they may hold any bytes.
const librariesMagic = "ATOLFN1 "

// named reports whether libraries and functions may have a name.
func named(name string) bool {
	return name != "" && strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_") == ""
}

// libraries returns those of the database that c has selected.
func (r *scripts) libraries(c *conn, tx *db.Tx) (*libraries, error) {
	d, m := c.db.DB, r.machine(c)
	if l := r.libs[d]; l != nil && l.vm == m {
		return l, nil
	}
	all := &libraries{vm: m, byName: make(map[string]*function)}
	texts := tx.Libraries()
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		l, err := m.read(c, tx, texts[name], all.list)
		if err != nil {
			if err = fmt.Errorf("library %s: %w", name, err); errors.As(err, new(stopped)) {
				return nil, err
			}
			l = &library{name: name, text: texts[name], broken: err} // which can still be listed, dumped and replaced
		}
		all.add(l)
	}
	if r.machines[machineKey{d, c.user}] == m { // it may have been dropped during a pause
		r.libs[d] = all
	}
	return all, nil
}

// stopped is the error of a library that was stopped while it was read, and may load another time.
type stopped struct{ error }

func (all *libraries) add(l *library) {
	all.list = append(all.list, l)
	for _, f := range l.functions {
		all.byName[strings.ToLower(f.name)] = f
	}
}

// read runs the text of a library, which registers its functions. Others are the libraries that
// stay in the machine beside it.
func (m *machine) read(c *conn, tx *db.Tx, text string, others []*library) (*library, error) {
	line, code, _ := strings.Cut(text, "\n")
	engine, options, _ := strings.Cut(strings.TrimPrefix(line, "#!"), " ")
	words, ok := splitArgs([]byte(options))
	switch {
	case !strings.HasPrefix(line, "#!"):
		return nil, fmt.Errorf("Missing library metadata")
	case !ok:
		return nil, fmt.Errorf("Invalid library metadata")
	case !strings.EqualFold(engine, "lua"):
		return nil, fmt.Errorf("Engine '%s' not found", engine)
	}
	lib := &library{text: text}
	for _, word := range words {
		name, ok := strings.CutPrefix(string(word), "name=")
		if !ok {
			return nil, fmt.Errorf("Invalid metadata value given: %s", word)
		}
		if lib.name != "" {
			return nil, fmt.Errorf("Invalid metadata value, name argument was given multiple times")
		}
		lib.name = name
	}
	if lib.name == "" {
		return nil, fmt.Errorf("Library name was not given")
	}
	if !named(lib.name) {
		return nil, fmt.Errorf("Library names can only contain letters, numbers, or underscores(_) and must be at least one character long")
	}
	chunk, err := lua.CompilePrivate("\n"+code, "@user_function", m.server.caches.scriptLimit())
	if err != nil {
		return nil, fmt.Errorf("Error compiling function: %w", err)
	}
	raised, err := m.protected(c, scriptRun{tx: tx, function: true, loading: lib, pausable: true}, func(s *lua.State) {
		kept := s.NewTable(len(others)+1, 0)
		lib.callbacks = s.NewTable(0, 0)
		for i, l := range append(slices.Clip(others), lib) {
			if l.broken == nil {
				s.Set(kept, lua.Int(i+1), l.callbacks.Value())
			}
		}
		s.SetField(s.Registry, "libraries", kept.Value())
		s.Globals = m.loaderGlobals
		s.Call(s.Load(chunk))
	})
	if err != nil {
		return nil, stopped{err}
	}
	if raised != nil {
		err = fmt.Errorf("Error registering functions: %s", errorText(raised))
	}
	if err == nil && len(lib.functions) == 0 {
		err = fmt.Errorf("No functions registered")
	}
	return lib, err
}

// functionBytes is what a function takes beside its texts.
const functionBytes = 256

// register is redis.register_function.
func (m *machine) register(s *lua.State) int {
	f, lib := &function{}, m.run.loading
	require(s, lib != nil, "redis.register_function can only be called on FUNCTION LOAD command") // a library may have kept it
	require(s, s.ArgCount() == 1 || s.ArgCount() == 2, "wrong number of arguments to redis.register_function")
	if t := s.Arg(1).AsTable(); s.ArgCount() == 1 {
		require(s, t != nil, "calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).")
		for key, v := range t.All {
			what, ok := key.ToString()
			require(s, ok, "named argument key given to redis.register_function is not a string")
			f.set(s, what, v)
		}
		require(s, f.name != "", "redis.register_function must get a function name argument")
		require(s, !f.call.IsNil(), "redis.register_function must get a callback argument")
	} else {
		require(s, s.Arg(1).Type() == lua.TypeString, "first argument to redis.register_function must be a string")
		require(s, s.Arg(2).Type() == lua.TypeFunction, "second argument to redis.register_function must be a function")
		f.name, f.call = s.Arg(1).String(), s.Arg(2)
	}
	require(s, named(f.name), "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long")
	s.Retain(functionBytes + 2*len(f.name) + len(f.about))
	key := s.String(strings.ToLower(f.name))
	require(s, lib.callbacks.Get(key).IsNil(), "Function already exists in the library")
	s.Set(lib.callbacks, key, f.call)
	lib.functions = append(lib.functions, f)
	return 0
}

// set takes one of the things that are said about a function.
func (f *function) set(s *lua.State, what string, v lua.Value) {
	text, isText := v.AsString()
	switch what {
	case "function_name", "description":
		require(s, isText, what+" argument given to redis.register_function must be a string")
		if what == "description" {
			f.about = text
		} else {
			f.name = text
		}
	case "callback":
		require(s, v.Type() == lua.TypeFunction, "callback argument given to redis.register_function must be a function")
		f.call = v
	case "flags":
		list := v.AsTable()
		require(s, list != nil, "flags argument to redis.register_function must be a table representing function flags")
		for i := 1; !list.At(i).IsNil(); i++ {
			flag, _ := list.At(i).AsString()
			require(s, flag != "" && strings.Contains(functionFlags, " "+lua.Excerpt(flag)+" "), "unknown flag given")
			if !slices.Contains(f.flags, flag) {
				f.flags = append(f.flags, flag)
			}
		}
	default:
		require(s, false, "unknown argument given to redis.register_function")
	}
}

func (c *conn) fcall(tx *db.Tx, a [][]byte) {
	r := &c.l.s.scripts
	if l := r.libs[c.db.DB]; l == nil || l.vm != r.machine(c) { // reading the libraries may pause
		cloneAll(a)
	}
	c.runJob(func() { c.callFunction(tx, a) }, nil)
}

func (c *conn) callFunction(tx *db.Tx, a [][]byte) {
	r := &c.l.s.scripts
	libs, err := r.libraries(c, tx)
	if err != nil {
		c.fail("ERR " + err.Error())
		return
	}
	f := libs.byName[strings.ToLower(string(a[1]))]
	if f == nil {
		if i := slices.IndexFunc(libs.list, func(l *library) bool { return l.broken != nil }); i >= 0 {
			c.fail("ERR Function not found; " + libs.list[i].broken.Error())
			return
		}
		c.fail("ERR Function not found")
		return
	}
	keys, ok := db.ParseInt(a[2])
	if !ok {
		c.fail("ERR Bad number of keys provided")
		return
	}
	if !c.keysOf(keys, a) {
		return
	}
	reads := slices.Contains(f.flags, "no-writes")
	if !reads && is(a[0], "fcall_ro") {
		c.fail("ERR Can not execute a script with write flag using *_ro command.")
		return
	}
	m := libs.vm
	c.runScript(m, scriptRun{tx: tx, readOnly: reads, function: true}, f.name, func(s *lua.State) lua.Value {
		s.Globals = m.functionGlobals
		keyList, argList := pushList(s, a[3:3+keys]), pushList(s, a[3+keys:])
		m.run.pausable = true
		return s.Call(f.call, keyList, argList)
	})
}

// flagsFor returns the flags of a command, except that the subcommands of FUNCTION that change nothing do not write.
func (cmd *command) flagsFor(a [][]byte) flags {
	if cmd.name == "function" && cmd.demand(a) == reads {
		return cmd.flags&^write | read
	}
	return cmd.flags
}

func (c *conn) function(tx *db.Tx, a [][]byte) {
	cloneAll(a) // reading the libraries may pause
	c.runJob(func() { c.manageFunctions(tx, a) }, nil)
}

func (c *conn) manageFunctions(tx *db.Tx, a [][]byte) {
	r := &c.l.s.scripts
	libs, err := r.libraries(c, tx)
	if err != nil && !is(a[1], "flush") {
		c.fail("ERR " + err.Error())
		return
	}
	switch sub := a[1]; {
	case is(sub, "load") && (len(a) == 3 || len(a) == 4 && is(a[2], "replace")):
		name, err := c.loadLibrary(tx, libs, string(a[len(a)-1]), len(a) == 4)
		if err != nil {
			c.fail("ERR " + err.Error())
			return
		}
		c.text(name)
	case is(sub, "delete") && len(a) == 3:
		if !slices.ContainsFunc(libs.list, func(l *library) bool { return l.name == string(a[2]) }) {
			c.fail("ERR Library not found")
			return
		}
		c.dropLibraries(tx, string(a[2]))
		c.ok()
	case is(sub, "flush") && (len(a) == 2 || len(a) == 3 && (is(a[2], "sync") || is(a[2], "async"))):
		c.dropLibraries(tx, slices.Collect(maps.Keys(tx.Libraries()))...)
		c.ok()
	case is(sub, "load") && len(a) > 3:
		c.fail("ERR Unknown option given: " + string(a[2]))
	case is(sub, "flush") && len(a) == 3:
		c.fail("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
	case is(sub, "list"):
		c.listLibraries(libs, a[2:])
	case is(sub, "dump") && len(a) == 2:
		texts := [][]byte{}
		for _, l := range libs.list {
			texts = append(texts, []byte(l.text))
		}
		list, _ := json.Marshal(texts) // texts always can be
		c.text(librariesMagic + string(list))
	case is(sub, "restore") && (len(a) == 3 || len(a) == 4):
		c.restoreLibraries(tx, a[2:])
	case is(sub, "stats") && len(a) == 2:
		c.mapping(2)
		c.text("running_script")
		c.null()
		c.text("engines")
		c.mapping(1)
		c.text("LUA")
		c.mapping(2)
		c.text("libraries_count")
		c.int(int64(len(libs.list)))
		c.text("functions_count")
		c.int(int64(len(libs.byName)))
	case is(sub, "kill") && len(a) == 2: // in a transaction
		c.fail(msgNotBusy)
	case is(sub, "help"):
		c.help("FUNCTION", "DELETE <LIBRARY NAME>", "DUMP", "FLUSH [ASYNC|SYNC]", "KILL", "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
			"LOAD [REPLACE] <FUNCTION CODE>", "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]", "STATS")
	default:
		c.fail("ERR unknown subcommand or wrong number of arguments for '" + string(sub) + "'. Try FUNCTION HELP.")
	}
}

// loadLibrary stores a library, if it can be read and no function has the name of another's.
func (c *conn) loadLibrary(tx *db.Tx, libs *libraries, text string, replace bool) (string, error) {
	r := &c.l.s.scripts
	l, err := libs.vm.read(c, tx, text, libs.list)
	if err != nil {
		return "", err
	}
	for _, o := range libs.list {
		if o.name == l.name && !replace {
			return "", fmt.Errorf("Library '%s' already exists", l.name)
		}
		for _, f := range o.functions {
			if o.name != l.name && slices.ContainsFunc(l.functions, func(g *function) bool { return strings.EqualFold(g.name, f.name) }) {
				return "", fmt.Errorf("Function %s already exists", f.name)
			}
		}
	}
	tx.SetLibrary(l.name, text)
	delete(r.libs, c.db.DB)
	return l.name, nil
}

func (c *conn) dropLibraries(tx *db.Tx, names ...string) {
	for _, name := range names {
		tx.SetLibrary(name, "")
	}
	delete(c.l.s.scripts.libs, c.db.DB)
}

// restoreLibraries takes back what FUNCTION DUMP has given: all or nothing of it.
func (c *conn) restoreLibraries(tx *db.Tx, a [][]byte) {
	var texts [][]byte
	list, ok := strings.CutPrefix(string(a[0]), librariesMagic)
	if !ok || json.Unmarshal([]byte(list), &texts) != nil {
		c.fail("ERR DUMP payload version or checksum are wrong")
		return
	}
	flush, replace := len(a) == 2 && is(a[1], "flush"), len(a) == 2 && is(a[1], "replace")
	if len(a) == 2 && !flush && !replace && !is(a[1], "append") {
		c.fail("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
		return
	}
	before := tx.Libraries()
	if flush {
		c.dropLibraries(tx, slices.Collect(maps.Keys(before))...)
	}
	for _, text := range texts {
		libs, err := c.l.s.scripts.libraries(c, tx)
		if err == nil {
			_, err = c.loadLibrary(tx, libs, string(text), replace)
		}
		if err != nil {
			c.dropLibraries(tx, slices.Collect(maps.Keys(tx.Libraries()))...)
			for name, text := range before {
				tx.SetLibrary(name, text)
			}
			c.fail("ERR " + err.Error())
			return
		}
	}
	c.ok()
}

func (c *conn) listLibraries(libs *libraries, a [][]byte) {
	code, pattern := false, ""
	for i := 0; i < len(a); i++ {
		switch {
		case is(a[i], "withcode") && !code:
			code = true
		case is(a[i], "libraryname") && pattern == "" && i+1 == len(a):
			c.fail("ERR library name argument was not given")
			return
		case is(a[i], "libraryname") && pattern == "":
			i++
			pattern = string(a[i])
		default:
			c.fail("ERR Unknown argument " + string(a[i]))
			return
		}
	}
	var list []*library
	for _, l := range libs.list {
		if pattern == "" || glob([]byte(pattern), []byte(l.name)) {
			list = append(list, l)
		}
	}
	c.array(len(list))
	for _, l := range list {
		facts := 3
		if code {
			facts++
		}
		c.mapping(facts)
		c.text("library_name")
		c.text(l.name)
		c.text("engine")
		c.text("LUA")
		c.text("functions")
		c.array(len(l.functions))
		for _, f := range l.functions {
			c.mapping(3)
			c.text("name")
			c.text(f.name)
			c.text("description")
			if f.about == "" {
				c.null()
			} else {
				c.text(f.about)
			}
			c.text("flags")
			c.set(len(f.flags))
			for _, flag := range f.flags {
				c.status(flag)
			}
		}
		if code {
			c.text("library_code")
			c.text(l.text)
		}
	}
}
