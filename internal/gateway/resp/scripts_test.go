package resp_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// luaLines are scripts whose answers are those of Redis. They run in this order on a key.
var luaLines = strings.Split(strings.TrimSpace(`
return redis.call('set',KEYS[1],ARGV[1])
return redis.call('get',KEYS[1])
return {redis.call('get',KEYS[1]), redis.call('incr',KEYS[1])}
return redis.call('incrby',KEYS[1],2.5)
return redis.pcall('lpush',KEYS[1],1)
return redis.pcall('lpush',KEYS[1],1).err
local ok, e = pcall(redis.call,'lpush',KEYS[1],1) return {tostring(ok), type(e), e.err}
return redis.call('set','a')
return redis.call('nope')
return redis.call()
return redis.call({})
return redis.call('subscribe','a')
return redis.call('multi')
return tostring(redis.call('get','nokey'))
return {1,2,{3,'a'},false,true,nil,4}
return {1.9,-1.9,'x',{},{{}}}
return {ok='fine'}
return {err='ERR boo'}
return {double=3.5}
return redis.error_reply('MY boo')
return redis.error_reply('boo')
return redis.status_reply('fine')
return redis.status_reply()
return redis.sha1hex('')
return redis.REDIS_VERSION
error('boo')
error({err='My boo'})
x = 1
return x
string.x = 1
redis.call = nil
return print
return io
return table.concat({KEYS[1],ARGV[1],#KEYS,#ARGV},',')
redis.setresp(3) redis.call('hset','h','f','v') return redis.call('hgetall','h')
redis.setresp(3) return {redis.call('hgetall','h').map.f, tostring(redis.call('get','nokey'))}
redis.setresp(4)
return loadstring('return 1+1')()
return cjson.encode({1,2,3})
return cjson.encode({x={y={1.5,'é"/\n'}}})
return cjson.encode({})
return cjson.encode({1,nil,3})
return cjson.encode(cjson.decode('[1,"a",null,true,{"b":[]}]'))
return cjson.decode('{"a":{"b":7}}').a.b
return {tostring(cjson.decode('[null]')[1] == cjson.null), type(cjson.null)}
return {bit.band(7,3), bit.bor(1,8), bit.bxor(5,1), bit.bnot(0), bit.lshift(1,31), bit.rshift(-1,28), bit.arshift(-8,1), bit.tohex(255,4), bit.rol(1,33), bit.bswap(1), bit.tobit(4294967295)}
return {struct.pack('>I2hBd',1,-2,3,1.5), struct.pack('<Lc0s',2,'ab','c')}
return {struct.unpack('>I2hBd', struct.pack('>I2hBd',1,-2,3,8))}
return {struct.unpack('Bc0', struct.pack('Bc0',3,'abc'))}
return {struct.size('>I2hBd'), struct.size('bxi8')}
return cmsgpack.pack({1,-1,200,70000,-300,'abc',1.5,0.1,true,{}})
return cmsgpack.unpack(cmsgpack.pack({1,'a',{b=2}}))[3].b
return {cmsgpack.unpack(cmsgpack.pack(1,-40000,'x',5000000000))}
local t = {} for i=1,20 do t[i]=i end return cmsgpack.pack(t)
return {cmsgpack.unpack_one(cmsgpack.pack(1,'x',2),1)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1,'x',2),2)}
local a = {x=nil,y=5} local b = {x=a} a['x'] = b return #cmsgpack.pack(a)
return redis.call('blpop','l',0)
return redis.call('xread','block',0,'streams','st','$')
return redis.call('xadd','st','5-1','f','v')
return redis.call('xrange','st','-','+')
return redis.call('zrange','z',0,-1,'withscores')
return {redis.call('zadd','z',1.5,'m'), redis.call('zscore','z','m')}
if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end
return redis.call('exists',KEYS[1])
local n = redis.call('incr','rate') if n == 1 then redis.call('pexpire','rate',1000) end return n
return math.floor(3.7) + math.max(1,2)
return string.format('%05.1f|%s|%d|%q', 3.14159, 'a', 7, 'b')
return ('x'):rep(3) .. ('abc'):upper():sub(2) .. #'abc'
return select('#', unpack({1,2,3}))
local t = {5,2,8} table.sort(t) return t
return string.gsub('hello world','o','0')
return {string.find('hello','l+')}
return tonumber('0x10') + tonumber('7',8)
return {tostring(0.1), tostring(100), 1.5 .. ''}
return {0/0, 1/0, 1e30, {double=1/0}, {double=0.1}, {big_number='1\n2'}, {verbatim_string={format='md', string='a'}}}
return {{map={a=1,b=2,c=3}}, {set={a=1,b=1}}, {err='-a b'}, {ok='a\0b'}, redis.error_reply(''), redis.error_reply('-a b\n')}
error()
error(true)
error({err=1})
error('plain', 0)
x x
return 1 +
return _G[1]
setmetatable(_G, {})
getmetatable('').__index = nil
rawset(_G, 'x', 1)
table.insert(string, 1)
KEYS = 1
KEYS[1] = 'mine' return KEYS
coroutine.yield()
local function f() return 1 + f() end return f()
local n = 0 local function f() n = n + 1 pcall(f) end pcall(f) return n
return {redis.acl_check_cmd('set', 'a', 'b'), redis.replicate_commands(), redis.breakpoint()}
redis.acl_check_cmd('nope')
return {math.random(1000), math.random(1000)}
return redis.call('publish', 'channel', 'text')`), "\n")

// Scripts answer as they do in Redis.
func TestScriptsLikeRedis(t *testing.T) {
	theirs := redis(t)
	addr, _ := start(t, resp.Options{})
	ours := dial(t, addr)
	for _, proto := range []string{"2", "3"} {
		for _, c := range []*client{ours, theirs} {
			c.do("HELLO", proto)
			c.do("FLUSHALL")
		}
		for _, line := range luaLines {
			args := []string{"EVAL", line, "1", "key", "7"}
			if have, want := ours.do(args...), theirs.do(args...); have != want {
				t.Errorf("%s\n%q, Redis says\n%q", line, have, want)
			}
		}
	}
}

// A script that does not end is stopped, nothing of it stays, and all goes on.
func TestScriptLimits(t *testing.T) {
	tiertest.Standard(t)
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "SET", "a", "before")
	c.want("+OK", "CONFIG", "SET", "lua-time-limit", "200")
	for _, script := range []string{
		"redis.call('set','a','during') while true do end",
		"redis.call('set','a','during') while true do pcall(function() while true do end end) end",
	} {
		if reply := c.do("EVAL", script, "0"); !strings.Contains(reply, "ran for more than") {
			t.Errorf("%s: %s", script, reply)
		}
	}
	c.want("+OK", "CONFIG", "SET", "lua-time-limit", "20000")
	if reply := c.do("EVAL", "redis.call('set','a','during') local t = {} while true do t[#t+1] = ('x'):rep(1000000) end", "0"); !strings.Contains(reply, "used more than") {
		t.Error(reply)
	}
	c.want("before", "GET", "a")
	sum := c.do("SCRIPT", "LOAD", "return redis.call('incr',KEYS[1])")
	c.want(":1", "EVALSHA", strings.ToUpper(sum), "1", "n")
	c.want("+OK", "MULTI")
	c.want("+QUEUED", "EVALSHA", sum, "1", "n")
	c.want("+QUEUED", "EVAL", "return redis.call('get','n')", "0")
	c.want("[:2 2]", "EXEC")
	c.want("+OK", "SCRIPT", "FLUSH")
	c.want("-NOSCRIPT No matching script. Please use EVAL.", "EVALSHA", sum, "1", "n")
	c.want("-ERR Write commands are not allowed from read-only scripts. script: "+c.sum("return redis.call('set','a','b')")+", on @user_script:1.",
		"EVAL_RO", "return redis.call('set','a','b')", "0")
}

// sum returns the name of a script.
func (c *client) sum(script string) string { return c.do("SCRIPT", "LOAD", script) }

// Scripts compute what Lua 5.1 does, also where Redis is not there to ask.
func TestScriptResults(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	c.want(":3", "ZADD", "z", "1", "a", "1e17", "b", "inf", "c")
	for script, want := range map[string]string{
		"local a,b=1,2 a,b=b,a return {a,b}":                                                    "[:2 :1]",
		"local n=0 local function inc() n=n+1 end pcall(cjson.decode,'{') inc() inc() return n": ":2",
		"return tostring(tonumber('1e3'))":                                                      "1000",
		"return tostring(tonumber(redis.call('zscore','z','b')))":                               "1e+17",
		"return tostring(tonumber(redis.call('zscore','z','c')))":                               "inf",
		"return redis.call('zcount','z',0,math.huge)":                                           ":3",
		"return 1234567.5 ..''":                                                                 "1234567.5",
		"return cjson.encode({price=19.99})":                                                    `{"price":19.99}`,
		"return string.format('%.2f',ARGV[1])":                                                  "1.50",
		"return string.match('a.b-c','^[%w-.]+$')":                                              "a.b-c",
		"local s=0 for i=1,ARGV[2] do s=s+i end return s":                                       ":6",
		"local t={} t[50000000]=1 return 1":                                                     ":1",
	} {
		c.want(want, "EVAL", script, "0", "1.5", "3")
	}
	c.send("EVAL", "error({})", "0") // which ends Redis 7.0
	c.wantNext("-ERR unknown error script: ")
}

// What a script writes and what it returns count against its memory, and what it overwrites does not.
func TestScriptDataIsCounted(t *testing.T) {
	tiertest.Standard(t)
	addr, _ := patientServer(t, resp.Options{})
	c := dial(t, addr)
	const ballast = "local ballast, s = ('x'):rep(220 * 2^20), ('x'):rep(10000) "
	for script, want := range map[string]string{
		"for i = 1, 9000 do redis.call('set', i, s) end":            "-ERR the script used more than",
		"for i = 1, 9000 do redis.call('publish', 'c', s) end":      "-ERR the script used more than",
		"for i = 1, 9000 do redis.call('set', 'k', s) end return 1": ":1",
	} {
		c.send("EVAL", ballast+script, "0")
		c.wantNext(want)
	}
	c.want(":1", "DBSIZE")

	// Messages wait for the end of a transaction, so they count for its later scripts too.
	c.want("+OK", "MULTI")
	c.want("+QUEUED", "EVAL", "redis.call('publish', 'c', ('x'):rep(40 * 2^20))", "0")
	c.want("+QUEUED", "EVAL", ballast, "0")
	c.send("EXEC")
	c.wantNext("-EXECABORT the script used more than")
}

// A script in the manner of a job queue's: it decodes its options, and calls a few commands.
func BenchmarkQueueScript(b *testing.B) {
	const pipeline = 100
	addr, _ := start(b, resp.Options{})
	c := dial(b, addr)
	request := strings.Repeat(encode("EVALSHA", c.sum(`
		local options = cjson.decode(ARGV[2])
		local id = redis.call('INCR', KEYS[1]) % 1000
		redis.call('HSET', ARGV[1] .. id, 'name', options.name, 'opts', cjson.encode(options), 'delay', options.delay or 0)
		redis.call('LPUSH', KEYS[2], id)
		return redis.call('RPOP', KEYS[2])`), "2", "id", "wait", "queue:", `{"name":"mail","attempts":3}`), pipeline)
	for b.Loop() {
		if _, err := c.Write([]byte(request)); err != nil {
			b.Fatal(err)
		}
		for range pipeline {
			if reply := c.reply(false); reply[0] == '-' {
				b.Fatal(reply)
			}
		}
	}
	b.ReportMetric(float64(b.N*pipeline)/b.Elapsed().Seconds(), "scripts/s")
}
