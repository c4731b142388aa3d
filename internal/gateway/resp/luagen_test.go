package resp_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// This file generates Lua programs whose results do not depend on addresses or on time.

// luaPrelude gives programs say, which records values, and try, which records a protected call.
// It is one line, so that it does not shift those of errors.
var luaPrelude = strings.Join(strings.Fields(`
local out = {}
local function show(v, depth)
  if type(v) == 'number' then return string.format('%.17g', v) end
  if type(v) == 'string' then return '"' .. v .. '"' end
  if type(v) == 'boolean' or v == nil then return tostring(v) end
  if type(v) ~= 'table' or depth > 3 then return type(v) end
  local s = '{#' .. #v
  for k, x in pairs(v) do s = s .. ' ' .. show(k, 9) .. '=' .. show(x, depth + 1) end
  return s .. '}'
end
local function say(...)
  local s = ''
  for i = 1, select('#', ...) do s = s .. show(select(i, ...), 0) .. ';' end
  if #out < 200 then out[#out + 1] = s end
  return ...
end
local function try(...) say(pcall(...)) end
local function key(v) if type(v) == 'table' or type(v) == 'function' then return type(v) end return v end
local function id(...) return ... end
local function event(name, result) return function(a, b) say(name, type(a), type(b)) return result end end
local meta = {__add = event('add', 1), __sub = event('sub', '2'), __mul = event('mul'), __div = event('div', 4),
  __mod = event('mod', 5), __pow = event('pow', 6), __unm = event('unm', 7), __concat = event('concat', 'c'),
  __eq = event('eq', 0), __lt = event('lt', true), __len = event('len', 9), __call = event('call', 10),
  __index = event('index', 11), __newindex = event('newindex'), __tostring = event('tostring', 'object')}
local function object() return setmetatable({}, meta) end
math.randomseed(7)`), " ") + "\n"

type luaGenerator struct {
	*rand.Rand
	variables []string // These variables are in scope.
	names     int
	depth     int // depth is the nesting level of statements.
	inLoop    bool
	variadic  bool
}

func (g *luaGenerator) pick(list ...string) string { return list[g.IntN(len(list))] }

// word picks one of the alternatives between spaces.
func (g *luaGenerator) word(list string) string { return g.pick(strings.Fields(list)...) }

// several joins a random number of results of part, within the given bounds.
func (g *luaGenerator) several(low, high int, separator string, part func() string) string {
	parts := make([]string, low+g.IntN(high-low+1))
	for i := range parts {
		parts[i] = part()
	}
	return strings.Join(parts, separator)
}

func luaQuote(text string) string {
	var b strings.Builder
	for _, c := range []byte(text) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			fmt.Fprintf(&b, `\%03d`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return `"` + b.String() + `"`
}

// program returns a script that returns what it has recorded.
func (g *luaGenerator) program() string {
	kinds := []func() string{g.statements, g.statements, g.statements, g.libraryCalls, g.libraryCalls, g.patterns,
		g.formats, g.numbers, g.tableHistory, g.json, g.messagePack, g.structs, g.brokenSyntax, g.coroutines}
	return luaPrelude + kinds[g.IntN(len(kinds))]() + "\nreturn out"
}

func (g *luaGenerator) attempts(high int, call func() string) string {
	return g.several(1, high, "\n", func() string { return "try(function() return " + call() + " end)" })
}

func (g *luaGenerator) small() string { return fmt.Sprint(g.IntN(12) - 3) }

func (g *luaGenerator) number() string {
	switch g.IntN(6) {
	case 0:
		return g.word("0.5 -1.5 19.99 1e3 1e14 1e15 1234567.5 0.1 1e-5 255 256 65536 0x10 2^53 2^63 -2^63 2^64 1e100 (2^32+3) math.huge -math.huge (0/0)")
	case 1:
		return fmt.Sprintf("%.*g", 1+g.IntN(17), g.NormFloat64()*100)
	}
	return g.small()
}

func (g *luaGenerator) text() string {
	return luaQuote(g.pick("", "a", "b", "abc", "Hello, World", "10", " 0x1F ", "-3", "1e1", "2.5", "a\x00b", "%d", "\xff\n", "x y z", "#", "n", strings.Repeat("ab", 60)))
}

func (g *luaGenerator) scalar() string {
	return g.pick(g.number(), g.number(), g.text(), g.text(), g.word("nil true false"))
}

// data returns a value without functions.
func (g *luaGenerator) data(depth int) string {
	if depth == 0 || g.IntN(3) == 0 {
		return g.scalar()
	}
	keyed := g.IntN(3)
	return "{" + g.several(0, 5, ", ", func() string {
		if g.IntN(2) < keyed {
			return g.pick(g.word("a b id name price"), "["+g.small()+"]", "["+g.text()+"]", g.word("[1.5] [true] [20]")) + " = " + g.data(depth-1)
		}
		return g.data(depth - 1)
	}) + "}"
}

// luaFunctions lists functions with the arguments that they expect: s string, i small integer,
// n number, t table, l list, f function, v anything.
const luaFunctions = `assert:vs error:si getmetatable:v ipairs:t pairs:t next:t pcall:fvv xpcall:ff rawequal:vv rawget:ts rawset:tsv
select:ivvv setmetatable:tt tonumber:s tonumber:si tostring:n type:v unpack:lii loadstring:ss
string.byte:sii string.char:iii string.find:ssiv string.format:sv string.gmatch:ss string.gsub:sssi string.gsub:ssf string.len:s
string.lower:s string.upper:s string.match:ssi string.rep:si string.reverse:s string.sub:sii ("abcdef"):sub:ii ("abc"):rep:i
table.concat:lsii table.insert:liv table.insert:lv table.remove:li table.maxn:t table.getn:t table.setn:ti table.sort:l table.foreach:tf table.foreachi:lf
math.abs:n math.ceil:n math.floor:n math.sqrt:n math.fmod:nn math.mod:nn math.modf:n math.frexp:n math.ldexp:ni math.max:nnn math.min:nnn
math.deg:n math.rad:n math.random: math.random:n math.random:in math.randomseed:n
coroutine.create:f coroutine.wrap:f coroutine.status:v coroutine.resume:v coroutine.running: coroutine.yield:v
bit.tobit:n bit.bnot:n bit.band:nnn bit.bor:nn bit.bxor:nn bit.lshift:nn bit.rshift:nn bit.arshift:nn bit.rol:nn bit.ror:nn bit.bswap:n bit.tohex:ni
cjson.encode:v cjson.decode:s cjson.new().encode_sparse_array:vii cjson.new().encode_max_depth:i cjson.new().decode_max_depth:i
cjson.new().encode_number_precision:i cjson.new().encode_keep_buffer:v cjson.new().encode_invalid_numbers:v cjson.new().decode_invalid_numbers:v
cmsgpack.pack:vv cmsgpack.unpack:s cmsgpack.unpack_one:si cmsgpack.unpack_limit:sii struct.pack:sn struct.unpack:ssi struct.size:s
redis.sha1hex:s redis.error_reply:s redis.status_reply:s redis.setresp:i`

func (g *luaGenerator) list() string {
	return "{" + g.several(0, 6, ", ", []func() string{g.small, g.text, g.scalar}[g.IntN(3)]) + "}"
}

func (g *luaGenerator) argument(kind byte) string {
	if kind == 'v' || g.IntN(6) == 0 {
		kind = "sintlf0"[g.IntN(7)]
	}
	switch kind {
	case 's':
		return g.text()
	case 'i':
		return g.small()
	case 'n':
		return g.number()
	case 't':
		return g.data(2)
	case 'l':
		return g.list()
	case 'f':
		return g.pick("id", "say", "type", "error", "function() end", "function(a) return a .. 'x' end")
	}
	return g.word("nil true false cjson.null object()")
}

func (g *luaGenerator) libraryCalls() string {
	return g.several(1, 8, "\n", func() string {
		name, kinds, _ := strings.CutLast(g.word(luaFunctions), ":")
		if g.IntN(3) == 0 {
			kinds = (kinds + "v")[:g.IntN(len(kinds)+2)]
		}
		if name == "pcall" && kinds == "" { // Redis calls what happens to be below on its stack.
			kinds = "v"
		}
		values, names := []string{"0"}, []string{}
		for i := range len(kinds) {
			arg := g.argument(kinds[i])
			if strings.HasSuffix(name, "rep") && strings.Contains(arg, "e1") || name == "unpack" && len(arg) > 2 && i > 0 ||
				name == "table.insert" && len(arg) > 2 && i == 1 || name == "rawset" && i == 1 || name == "tostring" && kinds[i] == 'v' {
				arg = g.small() // This avoids huge results and addresses.
			}
			values, names = append(values, arg), append(names, fmt.Sprint("a", i))
		}
		list := strings.Join(names, ", ")
		return fmt.Sprintf("do local %s = %s try(function() return %s(%s) end) say(%s) end",
			strings.Join(append([]string{"_"}, names...), ", "), strings.Join(values, ", "), name, list, list)
	})
}

func (g *luaGenerator) patterns() string {
	return g.attempts(8, func() string {
		subject := luaQuote(g.several(0, 12, "", func() string {
			return g.pick("a", "a", "b", "c", "A", "1", " ", "(", ")", "-", ".", "]", "\x00", "\xe9")
		}))
		pattern := luaQuote(g.several(0, 4, "", func() string {
			if g.IntN(8) == 0 {
				return g.word("( ) [ ] % ^ $ %1 %2 %0 %b %f * - \x00 [^ [a-")
			}
			return g.word("a b . . %a %d %s %w %W %p %l %u %x %c %z %. %- %g [ab] [^a] [a-c] [%w-.] []] [^]] [a-] [%a%]] () (a) (.-) (%w+) (a*(.)) %b() %f[%w] %f[^a]") +
				g.pick("", "", "", "*", "+", "-", "?")
		}))
		replacement := g.pick(`"x"`, `"%0%0"`, `"<%1>"`, `"%2"`, `"%%"`, `"%"`, `"%a"`, "7", "say", "{a = 1, b = false, c = {}, [1] = 'one'}")
		return g.pick(
			fmt.Sprintf("string.find(%s, %s)", subject, pattern),
			fmt.Sprintf("string.find(%s, %s, %s, %s)", subject, pattern, g.small(), g.word("nil true")),
			fmt.Sprintf("string.match(%s, %s, %s)", subject, pattern, g.pick("nil", g.small())),
			fmt.Sprintf("string.gsub(%s, %s, %s, %s)", subject, pattern, replacement, g.pick("nil", "nil", g.small())),
			fmt.Sprintf("(function() for a, b in string.gmatch(%s, %s) do say(a, b) end end)()", subject, pattern))
	})
}

func (g *luaGenerator) formats() string {
	return g.attempts(10, func() string {
		directive := "%" + g.several(0, 2, "", func() string { return g.pick("-", "+", " ", "#", "0") }) +
			g.pick("", "", "1", "7", "20", "100") + g.pick("", "", ".", ".0", ".2", ".14", ".30") + g.word("d i u o x X c e E f g G s q d f g s % y ld")
		return fmt.Sprintf("string.format(%s, %s)", luaQuote("<"+directive+">"), g.pick(g.number(), g.number(), g.scalar()))
	})
}

func (g *luaGenerator) numbers() string {
	return g.attempts(10, func() string {
		spelling := luaQuote(g.several(1, 4, "", func() string {
			return g.pick("0", "1", "9", "17", ".", "e", "E", "-", "+", " ", "0x", "f", "p", "inf", "nan", "inity", "_", "\x00", "99999999999999999999")
		}))
		scaled := fmt.Sprintf("%.17fe%d", g.Float64(), g.IntN(50)-25)
		return g.pick(
			"tonumber("+spelling+")", "tonumber("+spelling+", "+g.word("2 8 16 36")+")", spelling+" + 0",
			scaled+" .. '', cjson.encode("+scaled+"), redis.call('echo', "+g.pick(scaled, g.number())+")",
			"id("+g.number()+") "+g.word("+ - * / %")+" "+g.number(),
			"10 ^ "+fmt.Sprint(g.IntN(44)-22)+", math.log10(1e"+fmt.Sprint(g.IntN(40)-20)+")",
			// The last digits of these depend on the C library.
			"string.format('%.8g', math."+g.word("exp log log10 sin cos tan asin acos atan sinh cosh tanh")+"("+g.pick(g.small(), "0.3", "math.huge", "0/0")+"))",
			"string.format('%.8g', math."+g.word("pow atan2")+"("+g.number()+", "+g.number()+"))")
	})
}

// tableHistory changes a table and looks at its order and length.
func (g *luaGenerator) tableHistory() string {
	return "local t = " + g.pick("{}", g.list(), "{a = 1, b = 2, 3}", "{unpack("+g.list()+")}", "{"+g.several(10, 70, ",", func() string { return g.word("1 2 nil") })+"}") + "\n" +
		g.several(1, 40, "\n", func() string {
			index := g.pick(fmt.Sprint(1+g.IntN(20)), fmt.Sprint(1+g.IntN(8)), g.text(), fmt.Sprintf("'k%d'", g.IntN(30)), g.word("0 -1 0.5 1e9 true false"))
			return g.pick("t["+index+"] = 1", "t["+index+"] = 2", "t["+index+"] = nil", "t[#t + 1] = 3", "table.insert(t, "+g.small()+", 4)",
				"say(table.remove(t))", "say(#t)", "say(t)", "for k in pairs(t) do if math.random(4) == 1 then t[k] = nil end end")
		}) + "\nsay(t) local list = {} for i = 1, " + fmt.Sprint(g.IntN(40)) + " do list[i] = {math.random(5), i} end\n" +
		"try(table.sort, list, function(a, b) return a[1] " + g.word("< < > <=") + " b[1] end) say(list)"
}

// damaged sometimes removes, inserts or cuts off something.
func (g *luaGenerator) damaged(text, insertions string) string {
	at := g.IntN(len(text) + 1)
	return g.pick(text, text, text[:at], text[:at]+g.word(insertions)+text[at:], text[:at]+text[min(at+1, len(text)):])
}

func (g *luaGenerator) jsonText(depth int) string {
	switch g.IntN(2 + min(depth, 2)) {
	case 0:
		return g.word("0 -0 1 -12.5 1e3 1E-2 0.1 1e999 true false null 01 0x1f +1 -inf NaN Infinity 1. .5 12345678901234567890")
	case 1:
		return `"` + g.several(0, 3, "", func() string {
			return g.word(`a é \n \" \/ \\ \u0041 \u00e9 \u0000 \ud83d\ude00 \ud83d \ude00 \u12 \x`)
		}) + `"`
	case 2:
		return "[" + g.several(0, 4, g.pick(",", " ,\n"), func() string { return g.jsonText(depth - 1) }) + "]"
	}
	return "{" + g.several(0, 4, ",", func() string { return `"` + g.word("a b id name 1") + `":` + g.jsonText(depth-1) }) + "}"
}

func (g *luaGenerator) json() string {
	return "local json = cjson.new() " + g.pick("", "", "json.encode_sparse_array(true)", "json.encode_sparse_array(false, 1, 2)", "json.encode_max_depth(2) json.decode_max_depth(2)",
		"json.encode_number_precision(3)", "json.encode_invalid_numbers(true)", "json.encode_invalid_numbers('null')", "json.decode_invalid_numbers(false)") + "\n" +
		g.attempts(6, func() string {
			return g.pick("json.encode("+g.data(3)+")", "json.encode(say(json.decode("+luaQuote(g.damaged(g.jsonText(3), `, : " [ } - e \`+" \x00"))+")))")
		})
}

func (g *luaGenerator) messagePack() string {
	return g.attempts(6, func() string {
		bytes := luaQuote(g.several(1, 10, "", func() string { return string([]byte{byte(g.IntN(3)), byte(0x80 + g.IntN(0x70))}[g.IntN(2):][:1]) }))
		power := fmt.Sprintf("%s2^%d + %s", g.pick("", "-"), g.IntN(65), g.small())
		return g.pick("cmsgpack.unpack(say(cmsgpack.pack("+g.data(3)+", "+power+")))", "cmsgpack.unpack("+bytes+")",
			"cmsgpack.unpack_limit("+bytes+", "+g.small()+", "+g.word("0 1 2")+")", "cmsgpack.pack(('x'):rep("+g.word("31 32 255 256")+"))")
	})
}

func (g *luaGenerator) structs() string {
	return g.attempts(6, func() string {
		format := luaQuote(g.several(1, 4, "", func() string { return g.word("b B h H l L T i I i1 I3 i7 i8 I12 f d x s c c0 c2 < > > ! !2 !4") }))
		values := g.several(2, 4, ", ", func() string { return g.pick(g.number(), g.number(), `"12"`, `"3"`) })
		return g.pick(fmt.Sprintf("struct.unpack(%s, say(struct.pack(%s, %s)))", format, format, values), "struct.size("+format+")",
			fmt.Sprintf(`struct.unpack(%s, "\2abc\0\255\254defghijklmn\0opq", %s)`, format, g.word("nil 1 2 6 30")))
	})
}

// brokenSyntax compiles damaged programs.
func (g *luaGenerator) brokenSyntax() string {
	g.variables, g.depth = []string{"a"}, 2
	return g.attempts(4, func() string {
		source := g.damaged(g.statement(), `end ( ) { } [ ]] [[ [=[ [= --[[ --[==[ ' " \ "\300" = == ~ , . .. ... 1x 0x 1e+ @ then do until return break local function not`+" \x01")
		return "loadstring(" + luaQuote(source) + g.pick("", ", 'name'", ", '=name'", ", '@name'") + ")"
	})
}

func (g *luaGenerator) coroutines() string {
	body := func() string {
		return "function(...) say(...) " + g.several(0, 4, " ", func() string {
			values := g.several(0, 3, ", ", g.scalar)
			return g.pick("say(coroutine.yield("+values+"))", "local a, b = coroutine.yield("+values+") say(a, b)",
				"say(id(coroutine.yield()))", "for i = 1, 2 do coroutine.yield(i) end", "say((function() return coroutine.yield(1) end)())",
				"try(coroutine.yield)", "error("+g.scalar()+")", "say(coroutine.status(co), coroutine.running() == co)",
				"say(coroutine.resume(co))", "say(wrapped("+values+"))", "for _ in coroutine.yield do end")
		}) + " return " + g.pick("", "...", "1, 2", "coroutine.yield(3)") + " end"
	}
	return "local co, wrapped\nco = coroutine.create(" + body() + ")\nwrapped = coroutine.wrap(" + body() + ")\n" + g.attempts(8, func() string {
		return g.pick("coroutine.resume(co, "+g.several(1, 3, ", ", g.scalar)+")", "wrapped("+g.several(0, 3, ", ", g.scalar)+")", "coroutine.status(co)")
	})
}

func (g *luaGenerator) statements() string {
	g.variables, g.depth = []string{"a", "b", "c", "d"}, 0
	return "local a, b, c, d, t, u = 1, 2, '3', 4.5, {1, 2, 3, x = 4}, {x = {x = 1}}\n" +
		"local function bump() a, t[1] = (tonumber(a) or 0) + 1, b return 1 end\n" +
		g.several(1, 6, "\n", func() string { return "try(function(...) " + g.function() + " end, 5, nil, 'six')" }) + "\nsay(a, b, c, d, t, u)"
}

// function returns the body of a variadic function.
func (g *luaGenerator) function() string {
	inLoop, variadic := g.inLoop, g.variadic
	g.inLoop, g.variadic = false, true
	defer func() { g.inLoop, g.variadic = inLoop, variadic }()
	return g.block()
}

// block returns statements that can see some new variables.
func (g *luaGenerator) block(variables ...string) string {
	visible := len(g.variables)
	g.variables = append(g.variables, variables...)
	g.depth++
	text := g.several(1, 4, "\n", g.statement)
	if last := g.IntN(8); last == 0 {
		text += " return " + g.expressions(0, 2)
	} else if last == 1 && g.inLoop {
		text += " break"
	}
	g.depth--
	g.variables = g.variables[:visible]
	return text
}

func (g *luaGenerator) loopBody(variables ...string) string {
	inLoop := g.inLoop
	g.inLoop = true
	defer func() { g.inLoop = inLoop }()
	return g.block(variables...)
}

func (g *luaGenerator) newName() string {
	g.names++
	return fmt.Sprint("v", g.names%7) // Some names shadow others.
}

func (g *luaGenerator) variable() string { return g.pick(g.variables...) }

func (g *luaGenerator) target() string {
	return g.pick(g.variable(), g.variable(), g.variable(), "t[key("+g.variable()+")]", "t["+g.small()+"]", "t.x", "u.x.x", "object().x")
}

func (g *luaGenerator) statement() string {
	kinds := 12
	if g.depth > 2 {
		kinds = 5
	}
	name, other := g.newName(), g.newName()
	switch g.IntN(kinds) {
	case 0:
		return "say(" + g.expressions(1, 3) + ")"
	case 1:
		return "do " + g.target() + " = " + g.expression(3) + " end"
	case 2:
		return "do " + g.several(2, 3, ", ", g.target) + " = " + g.expressions(1, 4) + " end"
	case 3:
		text := "local " + name + ", " + other + " = " + g.expressions(1, 3)
		g.variables = append(g.variables, name, other)
		return text
	case 4:
		return "say(" + g.variable() + ", " + g.variable() + ")"
	case 5:
		return "if " + g.expression(3) + " then " + g.block() + " elseif " + g.expression(2) + " then " + g.block() + " else " + g.block() + " end"
	case 6:
		return "for " + name + " = " + g.word("1,3 3,1,-1 1,0 0,1,0.5 '1','2' 1,2,nil 1,{}") + " do " + g.loopBody(name) + " end"
	case 7:
		return "for " + name + ", " + other + " in " + g.word("ipairs pairs next, id") + "(" + g.list() + ") do " + g.loopBody(name, other) + " end"
	case 8:
		return "do local n = 0 " + g.pick("while n < 2 do n = n + 1 do "+g.loopBody()+" end end", "repeat n = n + 1 local done = n > 1 do "+g.loopBody()+" end until done") + " end"
	case 9: // These closures outlive an iteration.
		return "do local fs = {} for i = 1, 2 do local " + name + " = i fs[i] = function(...) " + name + " = " + name + " + i say(" + name + ") " +
			g.function() + " end end try(fs[1], " + g.expressions(1, 2) + ") try(fs[2]) try(fs[1]) end"
	case 10:
		return "try(function(...) " + g.function() + " end, " + g.expressions(1, 3) + ")"
	}
	return "say(xpcall(function(...) " + g.function() + " end, " + g.word("say id error nil") + "))"
}

func (g *luaGenerator) expressions(low, high int) string {
	return g.several(low, high, ", ", func() string { return g.expression(2) })
}

func (g *luaGenerator) expression(depth int) string {
	if depth == 0 || g.IntN(4) == 0 {
		return g.pick(g.variable(), g.variable(), g.variable(), g.variable(), fmt.Sprint(1+g.IntN(9)), fmt.Sprint(1+g.IntN(9)), "0.5", "'7'", "bump()", "t[1]", "u.x.x",
			g.word("nil true false 'x' object() object() t.y u.y.z missing"))
	}
	inner := func() string { return g.expression(depth - 1) }
	switch g.IntN(12) {
	case 0, 1, 2:
		return inner() + " " + g.word("+ - * / % + - ..") + g.pick(" ", " ", "\n") + inner()
	case 3:
		return inner() + " " + g.word("== ~= < <= > >=") + " " + inner()
	case 4, 5:
		return inner() + " " + g.word("and or") + " " + inner()
	case 6:
		return g.pick("not ", "not ", "- ", "#") + inner()
	case 7:
		return "(" + inner() + ")"
	case 8:
		return g.word("id say id object() t.f") + "(" + g.several(0, 3, ", ", inner) + ")"
	case 9:
		return "{" + g.several(0, 3, ", ", func() string { return g.pick("", "", "x = ", "[2] = ") + inner() }) + "}"
	case 10:
		if g.variadic {
			return g.pick("...", "(...)", "select('#', ...)", "select(2, ...)")
		}
	}
	return g.pick("("+inner()+").x", "("+inner()+"):len()", "error("+inner()+", "+g.word("0 1 2 3")+")", "(function(p, ...) return arg.n, p end)("+g.several(0, 3, ", ", inner)+")")
}
