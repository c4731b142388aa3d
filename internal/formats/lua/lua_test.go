package lua_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/formats/lua"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Random programs are compared with Redis in package resp. These tests need no Redis.

const testMemory = 16 << 20

var errStopped = errors.New("stopped")

// limitedState returns a state that is stopped after a given number of checks for an interrupt.
func limitedState(steps int) *lua.State {
	var always atomic.Bool
	always.Store(true)
	return lua.NewState(lua.Options{MemoryLimit: testMemory, Interrupt: &always, OnInterrupt: func() error {
		if steps--; steps < 0 {
			return errStopped
		}
		return nil
	}})
}

// run returns the first result of a chunk as text.
func run(s *lua.State, source string, args ...string) (result string, err error) {
	chunk, err := lua.Compile(source, "@test", testMemory)
	if err != nil {
		return "", err
	}
	err = s.Run(func() {
		var values []lua.Value
		for _, arg := range args {
			values = append(values, lua.Constant(arg))
		}
		result = s.Call(s.Load(chunk), values...).String()
	})
	return result, err
}

func TestResults(t *testing.T) {
	for source, want := range map[string]string{
		"local a, b = 1, 2 a, b = b, a return a .. b":                                           "21",
		"local t, i = {}, 1 i, t[i] = 2, 'x' return t[1]":                                       "x",
		"local n = 1 local function f() n = 10 return 1 end return n + f()":                     "11",
		"local fs = {} for i = 1, 2 do fs[i] = function() return i end end return fs[1]()":      "1",
		"local function f(n) if n == 0 then return 'end' end return f(n - 1) end return f(1e5)": "end",
		"return #{1, 2, nil, 4}":                                                                                   "4",
		"return 2^53 .. ' ' .. -7 % 3 .. ' ' .. 1e15 .. ' ' .. 0/0":                                                "9.007199254741e+15 2 1e+15 -nan",
		"return ('%.17g %.17g'):format(math.log10(1000), 1.1 ^ 100)":                                               "3 13780.612339822381",
		"return cjson.encode{a = 1, b = 2, c = 3, name = 4}":                                                       `{"a":1,"name":4,"c":3,"b":2}`,
		"math.randomseed(0) return math.random()":                                                                  "0.17082803611217",
		"local next = coroutine.wrap(function(a) return 2 * coroutine.yield(a + 1) end) return next(1) .. next(5)": "210",
		"local n = 0 ::again:: n = n + 1 if n < 3 then goto again end return n":                                    "3",
		"local goto = 1 goto = goto + 1 return goto":                                                               "2",
		"local parts = {'return ', 4, '2'} return load(function() return table.remove(parts, 1) end)()":            "42",
		"return select(2, load(function() return {} end))":                                                         "test:1: reader function must return a string",
		"return select(2, loadstring('goto x local a ::x:: return a', '=g'))":                                      "g:1: goto 'x' jumps into the scope of a local variable",
		"return select(2, loadstring('do ::x:: end goto x', '=g'))":                                                "g:1: no visible label 'x' for goto",
		"return select(2, loadstring('\\27Lua', '=g'))":                                                            "g:1: unexpected symbol near 'char(27)'",
	} {
		if have, err := run(limitedState(1e7), source); have != want || err != nil {
			t.Errorf("%s: %q, %v; want %q", source, have, err, want)
		}
	}
}

// The results are those of Redis 7.0.15 with glibc.
func TestNamesAndRounding(t *testing.T) {
	for condition, named := range map[string]bool{
		"1 and b": true, "not 1 or b": true, "b < 3 and 3 or b": true, "b and b or b": true, "(b or b) and b": true,
		"1 or b": false, "b == 1 or b": false, "b or b or b": false, "b or 1 and b": false, "b and b and b": false,
	} {
		_, err := run(limitedState(1e7), "local b = 2 return ("+condition+").x")
		if err == nil || strings.Contains(err.Error(), "local 'b'") != named {
			t.Errorf("%s: %v", condition, err)
		}
	}
	const want = "1.e+02 1.0e+02 10. 1.0e+03"
	if have, err := run(limitedState(1e7), "return ('%#.2g %#.2g %#.2g %#.2g'):format(99.8, 100, 9.99, 999)"); have != want {
		t.Errorf("%q, %v; want %q", have, err, want)
	}
}

// Every recursion ends with an error that scripts can catch, and the state stays usable.
func TestRecursionIsBounded(t *testing.T) {
	s := limitedState(1e8)
	for source, want := range map[string]string{
		"local function f() return 1 + f() end f()":                          "stack overflow",
		"local function f() assert(pcall(f)) end f()":                        "C stack overflow",
		"local function f() coroutine.wrap(f)() end f()":                     "C stack overflow",
		"local function f() ('x'):gsub('x', f) end f()":                      "C stack overflow",
		"local function f() table.sort({1, 2}, f) end f()":                   "C stack overflow",
		"return setmetatable({}, {__index = function(t) return t.x end}).x":  "C stack overflow",
		"tostring(setmetatable({}, {__tostring = tostring}))":                "C stack overflow",
		"local t = {} t.__index = t return setmetatable(t, t).x":             "loop in gettable",
		"local t = {} t.__newindex = t setmetatable(t, t).x = 1":             "loop in settable",
		"local function f() error(select(2, xpcall(error, error))) end f()":  "error in error handling",
		"local function g() g() end error(select(2, xpcall(g, g)))":          "error in error handling",
		"('a'):find(('('):rep(1e6))":                                         "too many captures",
		"('a'):find(('b*'):rep(1e6))":                                        "pattern too complex",
		"local t = {} t[1] = t cjson.encode_max_depth(2^30) cjson.encode(t)": "excessive nesting",
		"cjson.decode_max_depth(2^30) cjson.decode(('['):rep(1e6))":          "too many nested",
		"cmsgpack.unpack(('\\145'):rep(1e6))":                                "stack overflow",
		"assert(loadstring('return ' .. ('('):rep(1e6)))":                    "too many syntax levels",
		"assert(loadstring(('do '):rep(1e5)))":                               "too many syntax levels",
		"assert(loadstring('return x' .. ('.x'):rep(25000)))":                "too many syntax levels",
		"assert(loadstring('return ' .. ('x..'):rep(1e5)))":                  "too many syntax levels",
		"unpack({}, 1, 2^31 - 1)":                                            "too many results",
	} {
		var raised *lua.Error
		if _, err := run(s, source); !errors.As(err, &raised) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %.200v; want %s", source, err, want)
		}
	}
}

// Each way to hold memory ends at the limit, and pcall does not catch that.
func TestMemoryIsBounded(t *testing.T) {
	tiertest.Standard(t)
	const prelude = "local s, t = ('x'):rep(2^20), {} for i = 1, 100 do t[i] = s end "
	for _, source := range []string{
		"s:rep(2^30)",
		"while true do s = s .. s end",
		"table.concat(t)",
		"s:gsub('x', s)",
		"('%s'):rep(100):format(unpack(t))",
		"cjson.encode(t)",
		"cmsgpack.pack(t)",
		"struct.pack(('s'):rep(100), unpack(t))",
		"cjson.decode('[' .. ('{},'):rep(2^20) .. '1]')",
		"cmsgpack.unpack('\\221\\255\\255\\255\\255' .. ('\\144'):rep(2^20))",
		"s:match(('('):rep(30) .. '.*' .. (')'):rep(30))",
		"for i = 1, 1e9 do t[i] = i end",
		"for i = 1, 1e9 do t[-i] = i end",
		"while true do t = {t} end",
		"while true do t = setmetatable({}, t) end",
		"while true do local before = t t = function() return before end end",
		"for i = 1, 1e9 do t[i] = (s .. i):gmatch('.') end",
		"for i = 1, 1e9 do t[i] = coroutine.wrap(function(x) coroutine.yield() end) t[i](s .. i) end",
		"for i = 1, 1e9 do t[i] = loadstring(('x = 1 '):rep(1000)) end",
		"loadstring(('x = 1 '):rep(1e5))",
		"loadstring(('do '):rep(3000) .. ('goto x '):rep(900) .. ('end '):rep(3000) .. '::x::')",
		"for i = 1, 20 do t[i] = loadstring('return [[' .. s .. ']]') end",
		"load(function() return s end)",
		"local function f(...) f(1, ...) end f()",
		"local function f(x) f(s .. 1) end f()",
		"local function f() ('ab'):gsub('.', function(c) return c == 'a' and s or f() end) end f()",
	} {
		s := limitedState(1e8)
		if _, err := run(s, prelude+"pcall(function() "+source+" end)"); !errors.Is(err, lua.ErrMemory) {
			t.Errorf("%s: %v", source, err)
		}
		if _, err := run(s, ""); !errors.Is(err, lua.ErrMemory) {
			t.Errorf("%s: the state runs again: %v", source, err)
		}
	}
	if _, err := lua.Compile(strings.Repeat("x = 1 ", 1e5), "", testMemory); !errors.Is(err, lua.ErrMemory) {
		t.Errorf("a long chunk: %v", err)
	}
}

func TestGarbageIsNotCounted(t *testing.T) {
	tiertest.Standard(t)
	for _, source := range []string{
		"local t = {} t[5e7] = 1",
		"for i = 1, 100 do local s = ('x'):rep(2^20) end",
		"for i = 1, 2e5 do local t = {i, tostring(i), function() return i end} end",
		"local s = '' for i = 1, 3000 do s = s .. 'some more text' end",
		"('x'):rep(2^19):gsub('.', function(c) return c end)",
		"for i = 1, 100 do pcall(cjson.encode, {('x'):rep(2^19), pcall}) end",
		"for i = 1, 100 do coroutine.wrap(function(s) coroutine.yield() end)(('x'):rep(2^20)) end",
		"for i = 1, 100 do loadstring(('x = 1 '):rep(500)) end",
	} {
		if _, err := run(limitedState(1e8), source); err != nil {
			t.Errorf("%s: %v", source, err)
		}
	}
}

// Single calls of the library can be interrupted, and pcall does not catch that.
func TestInterrupt(t *testing.T) {
	for _, source := range []string{
		"while true do end",
		"local function f() return f() end f()",
		"coroutine.resume(coroutine.create(function() repeat until false end))",
		"xpcall(error, function() while true do end end)",
		"('a'):rep(40):find(('a*'):rep(20) .. 'b')",
		"('a'):rep(1e6):find(('a'):rep(1e5) .. 'b', 1, true)",
		"('a'):rep(1e6):gsub('', '')",
		"table.sort({('x'):rep(5000):byte(1, -1)})",
		"table.concat({('x'):rep(1e5):byte(1, -1)})",
		"table.insert({}, -1e9, 1)",
		"local t = {} for i = 1, 15 do t = {t, t, t, t} end cmsgpack.pack(t)",
		"local t = {} for i = 1, 50 do t = {t, t} end cjson.encode(t)",
		"struct.size((' '):rep(1e6))",
		"loadstring((';'):rep(5e4))",
	} {
		if _, err := run(limitedState(20000), "pcall(function() "+source+" end)"); !errors.Is(err, errStopped) {
			t.Errorf("%s: %v", source, err)
		}
	}
}

func TestPanicBecomesError(t *testing.T) {
	s := limitedState(1000)
	err := s.Run(func() {
		s.Call(s.Globals.Field("pcall"), s.Function(func(*lua.State) int { panic("fault") }))
	})
	if !errors.Is(err, lua.ErrInternal) {
		t.Error(err)
	}
}

func TestNumbersAreNotAllocated(t *testing.T) {
	s := lua.NewState(lua.Options{MemoryLimit: testMemory})
	chunk, err := lua.Compile("local x = 0.5 for i = 1, 1000 do x = math.max(x * 1.5 % i, 1) end", "", testMemory)
	if err != nil {
		t.Fatal(err)
	}
	if n := testing.AllocsPerRun(5, func() { err = s.Run(func() { s.Call(s.Load(chunk)) }) }); n > 10 || err != nil {
		t.Errorf("%v allocations, %v", n, err)
	}
}

func BenchmarkScripts(b *testing.B) {
	for name, source := range map[string]string{
		"calls":   "local function fib(n) if n < 2 then return n end return fib(n - 1) + fib(n - 2) end return fib(20)",
		"tables":  "local t = {} for i = 1, 1000 do t[#t + 1] = {id = i} end local n = 0 for _, v in ipairs(t) do n = n + v.id end",
		"strings": "for i = 1, 1000 do local key = 'bull:queue:' .. i key:match('(%d+)$') end",
		"codecs":  "for i = 1, 100 do cjson.encode(cmsgpack.unpack(cmsgpack.pack{attempts = 3, delay = i, name = 'job'})) end",
	} {
		b.Run(name, func(b *testing.B) {
			s := lua.NewState(lua.Options{MemoryLimit: testMemory})
			chunk, err := lua.Compile(source, "", testMemory)
			for err == nil && b.Loop() {
				err = s.Run(func() { s.Call(s.Load(chunk)) })
			}
			if err != nil {
				b.Fatal(err)
			}
		})
	}
}
