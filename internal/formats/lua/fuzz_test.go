package lua_test

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/formats/lua"
)

const fuzzSteps = 20000

// No text causes an internal error, in the compiler or when it runs.
func FuzzScript(f *testing.F) {
	for _, source := range []string{
		"local a, b = ... a, b = b, a return {a, b, [1.5] = -#'x' ^ 2, ...}",
		"for i = 1, 3 do local function f(...) return i, arg end if f() then goto x elseif not i then break end ::x:: end",
		"for k, v in pairs(_G) do repeat local x = k .. 1 until x and v or nil end while 1 < 2 do return [==[a]==] end",
		"local t = setmetatable({}, {__index = rawget, __call = pcall, __concat = select}) function t.a:b() end return t(t .. 1)",
		"return coroutine.wrap(function(...) return xpcall(coroutine.yield(...), error) end)(unpack{1, 2})",
		"return ('%5.2f %q %s'):format(1, '\\0\\n', 0x1p4):gsub('%w+', string.rep), table.sort{3, 1, 2} --[[ x ]]",
	} {
		f.Add(source)
	}
	f.Fuzz(func(t *testing.T, source string) {
		if _, err := run(limitedState(fuzzSteps), source); errors.Is(err, lua.ErrInternal) {
			t.Fatal(err)
		}
	})
}

// No format, pattern or data causes an internal error, and what was decoded can be encoded again.
func FuzzLibraries(f *testing.F) {
	f.Add("^(%a+)%s*[^%d-]-%b()%f[%w]()%1$", "ab (c)ab")
	f.Add("%-5.2s%#x%q%c%+g", "12")
	f.Add("<!4bi3>Hc0sxdc2", "\x01\x02\x03\x04\x05\x06\x07\x00\x01ab\x00")
	f.Add("", `{"a":[1,-2e3,null,true,"\ud83d\ude00\n"]}`)
	f.Add("", "\x82\xa1a\x93\x01\xcb\x3f\xf8\x00\x00\x00\x00\x00\x00\xd1\xff\x00\xc3\xdc\x00\x00")
	const script = `
		local format, data = ...
		pcall(string.find, data, format)
		pcall(string.gsub, data, format, format)
		pcall(string.format, format, data, data, data)
		pcall(struct.unpack, format, data, #format % 3)
		pcall(struct.pack, format, data, data, data)
		pcall(struct.size, format)
		pcall(tonumber, data, #format)
		assert(loadstring(('return %q'):format(data))() == data)
		assert(cjson.decode(cjson.encode(data)) == data)
		local ok, value = pcall(cjson.decode, data)
		if ok then pcall(cjson.encode, value) end
		ok, value = pcall(cmsgpack.unpack, data)
		if ok then cmsgpack.pack(value) end
		assert(cmsgpack.unpack(cmsgpack.pack(data)) == data)`
	f.Fuzz(func(t *testing.T, format, data string) {
		if _, err := run(limitedState(fuzzSteps), script, format, data); err != nil && !errors.Is(err, errStopped) && !errors.Is(err, lua.ErrMemory) {
			t.Fatal(err)
		}
	})
}
