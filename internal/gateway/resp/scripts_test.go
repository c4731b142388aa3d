package resp_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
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
return os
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
return {tostring(0.1), tostring(100), 1.5 .. ''}`), "\n")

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
