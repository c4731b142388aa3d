package mimei_test

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// door is a way to make calls.
type door func(name string, args ...any) (any, error)

// typed calls by the methods of the Go client, whose arguments and results have the
// published types.
func typed(c *mimei.Client) door {
	return func(name string, args ...any) (x any, err error) {
		defer func() { tried.note(name, "Go", err) }()
		m := reflect.ValueOf(c).MethodByName(name)
		if !m.IsValid() {
			return nil, fmt.Errorf("the Go client has no %s", name)
		}
		t := m.Type()
		var in []reflect.Value
		for i, x := range args {
			p := t.In(min(i, t.NumIn()-1))
			if t.IsVariadic() && i >= t.NumIn()-1 {
				p = p.Elem()
			}
			v := reflect.New(p)
			plain, err := value.Plain(x)
			if err == nil {
				err = value.Assign(v.Interface(), plain)
			}
			if err != nil {
				return nil, &mimei.Error{Code: mimei.ErrArg, Text: err.Error()} // it would not compile
			}
			in = append(in, v.Elem())
		}
		if len(in) < t.NumIn() && !t.IsVariadic() || !t.IsVariadic() && len(in) > t.NumIn() {
			return nil, &mimei.Error{Code: mimei.ErrArg, Text: "number of arguments"}
		}
		out := m.Call(in)
		if err, _ := out[len(out)-1].Interface().(error); err != nil {
			return nil, err
		}
		if len(out) == 1 {
			return nil, nil
		}
		return value.Plain(out[0].Interface())
	}
}

// step is a call with what it must return: a result, or the code of an error.
type step struct {
	call string // with its arguments, as in "Hset db k f"; or use args
	args []any
	want any
}

// c makes a step. In args "@" is the handle.
func c(call string, want any, args ...any) step { return step{call, args, want} }

func pairs(list ...any) []any {
	out := []any{}
	for i := 0; i < len(list); i += 2 {
		out = append(out, map[string]any{"member": list[i], "score": int64(list[i+1].(int))})
	}
	return out
}

func fields(list ...any) []any {
	out := []any{}
	for i := 0; i < len(list); i += 2 {
		out = append(out, map[string]any{"field": list[i], "value": list[i+1]})
	}
	return out
}

func list(x ...any) []any {
	if x == nil {
		return []any{}
	}
	return x
}

// run makes the steps one after the other.
func run(t *testing.T, do door, handle string, steps []step) {
	t.Helper()
	for i, s := range steps {
		args := []any{handle}
		args = append(args, s.args...)
		got, err := do(s.call, args...)
		want, perr := value.Plain(s.want)
		if code, isError := s.want.(mimei.Code); isError {
			if !errors.Is(err, code) {
				t.Errorf("step %d, %s%v: got %v, %v, want %v", i, s.call, s.args, got, err, code)
			}
			continue
		}
		if err != nil || perr != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("step %d, %s%v: got %#v, %v, want %#v", i, s.call, s.args, got, err, want)
		}
	}
}

const max64 = int64(1<<63 - 1)

// long is a key beyond the limit.
var long = strings.Repeat("k", 64<<10+1)

// The calls on databases, row by row: results, errors, and what is at the edges.
var tables = map[string][]step{
	"strings": {
		c("Get", nil, "no"), c("Set", nil, "k", "中文字"), c("Get", "中文字", "k"), c("Strlen", 3, "k"), c("Strlen", 0, "no"),
		c("Set", nil, "k", []byte("中文字")), c("Get", []byte("中文字"), "k"), c("Strlen", 9, "k"),
		c("Set", nil, "k", 1.5), c("Get", 1.5, "k"), c("Set", nil, "k", 2.0), c("Get", 2.0, "k"), c("Set", nil, "k", true), c("Get", true, "k"),
		c("Set", nil, "o", map[string]any{"Key": []any{1, 2.5, nil, "x"}}), c("Get", map[string]any{"Key": []any{1, 2.5, nil, "x"}}, "o"),
		c("Strlen", mimei.ErrType, "o"), c("Set", mimei.ErrArg, "k", nil), c("Set", nil, "", "empty"), c("Get", "empty", ""), c("Set", mimei.ErrTooLarge, long, "x"),
		c("Set", nil, "\xff\x00", "any bytes"), c("Get", "any bytes", "\xff\x00"),
		c("Incr", 1, "n"), c("IncrBy", -4, "n", -5), c("Get", -4, "n"), c("Set", nil, "n", "12"), c("Incr", 13, "n"),
		c("Set", nil, "n", "x"), c("Incr", mimei.ErrNotInteger, "n"), c("Set", nil, "n", max64), c("Incr", mimei.ErrRange, "n"), c("Get", max64, "n"),
		c("Incr", mimei.ErrNotInteger, "o"), c("Del", 2, "n", "n", "o", "no"), c("Get", nil, "n"),
		c("Mset", nil, "a", 1, "b", "2"), c("Mget", list(1, nil, "2"), "a", "no", "b"), c("Mset", mimei.ErrArg, "a"),
		c("Append", 3, "c", "abc"), c("Append", 5, "c", "de"), c("Getrange", []byte("bcd"), "c", 1, -2), c("Getrange", []byte{}, "c", 9, 12), c("Append", mimei.ErrType, "a", "x"),
		c("Exists", true, "c"), c("Expire", true, "c", 1000), c("TTL", 1000, "c"), c("Append", 6, "c", "f"), c("TTL", 1000, "c"), c("Persist", true, "c"), c("Persist", false, "c"), c("TTL", -1, "c"),
		c("Expire", true, "c", 0), c("Exists", false, "c"), c("TTL", -2, "c"), c("Expire", false, "c", 1),
	},
	"hashes": {
		c("Hset", 1, "h", "b", "x"), c("Hset", 0, "h", "b", 7), c("Hget", 7, "h", "b"), c("Hget", nil, "h", "no"), c("Hget", nil, "no", "no"), c("Hset", mimei.ErrArg, "h", "b", nil),
		c("Hmset", nil, "h", map[string]any{"field": "a", "value": 1}, map[string]any{"field": "c", "value": "z"}, map[string]any{"Field": "a", "Value": 2}),
		c("Hmset", mimei.ErrArg, "h"), c("Hlen", 3, "h"), c("Hlen", 0, "no"), c("Hkeys", list("a", "b", "c"), "h"), c("Hkeys", list(), "no"),
		c("Hmget", list(7, nil, 2), "h", "b", "no", "a"), c("Hgetall", fields("a", 2, "b", 7, "c", "z"), "h"), c("Hgetall", list(), "no"),
		c("HincrBy", 10, "h", "b", 3), c("HincrBy", -1, "h", "new", -1), c("Hget", -1, "h", "new"), c("HincrBy", mimei.ErrNotInteger, "h", "c", 1), c("Hdel", 1, "h", "new", "new", "no"),
		c("Hscan", fields("a", 2, "b", 10), "h", "", "", 2, true), c("Hscan", fields("c", "z"), "h", "b", "", 2, false), c("Hscan", fields("b", 10, "c", "z"), "h", "b", "", -1, true),
		c("Hscan", fields("c", "z"), "h", "", "^c$", 1, true), c("Hscan", fields("a", 2), "h", "", "glob:[a]", 0, true), c("Hscan", mimei.ErrArg, "h", "", "(", 0, true), c("Hscan", list(), "no", "", "", 0, true),
		c("Hrevscan", fields("c", "z", "b", 10), "h", "", "", 2, true), c("Hrevscan", fields("a", 2), "h", "b", "", 0, false),
		c("Hmclear", 1, "h", "no", "h"), c("Hlen", 0, "h"), c("Hset", 1, "h", "a", 1), c("Hclear", 1, "h"), c("Hclear", 0, "h"),
		c("Hset", 1, "h", "", 1), c("Hdel", 1, "h", ""), c("Hexists", false, "h"), c("Hset", 1, "h", "x", 1), c("Hexpire", true, "h", 100), c("Httl", 100, "h"), c("Hpersist", true, "h"),
	},
	"lists": {
		c("Lpush", 3, "l", "a", 2, "c"), c("Lrange", list("c", 2, "a"), "l", 0, -1), c("Rpush", 4, "l", "z"), c("Lpush", mimei.ErrArg, "l"), c("Llen", 4, "l"), c("Llen", 0, "no"),
		c("Lindex", 2, "l", 1), c("Lindex", "z", "l", -1), c("Lindex", nil, "l", 9), c("Lset", nil, "l", -1, "y"), c("Lset", mimei.ErrRange, "l", 9, "y"), c("Lset", mimei.ErrNotExist, "no", 0, "y"),
		c("Lpop", "c", "l"), c("Rpop", "y", "l"), c("Lpop", nil, "no"), c("Lrange", list(2, "a"), "l", -100, 100), c("Lrange", list(), "l", 2, 1),
		c("Linsert", 3, "l", true, "a", "b"), c("Linsert", -1, "l", true, "no", "b"), c("Linsert", 0, "no", true, "a", "b"), c("Lpos", 1, "l", "b"), c("Lpos", -1, "l", "no"),
		c("Lrem", 1, "l", 0, "b"), c("Lmove", 2, "l", "m", "left", "right"), c("Lmove", nil, "no", "m", "left", "right"), c("Lmove", mimei.ErrArg, "l", "m", "up", "right"),
		c("Blpop", map[string]any{"key": "m", "value": 2}, 9, "no", "m"), c("Brpop", nil, 1, "no", "m"), c("Brpop", mimei.ErrArg, 1), c("Blpop", mimei.ErrArg, 101, "l"), c("Rpush", 1, "m", 2),
		c("Begin", nil, 9), c("Brpop", map[string]any{"key": "m", "value": 2}, 9, "m"), c("Blpop", nil, 100, "m"), c("Rollback", nil),
		c("Rpush", 4, "l", "b", "c", "d"), c("Ltrim", nil, "l", 1, 2), c("Lrange", list("b", "c"), "l", 0, -1), c("Lclear", 2, "l"), c("Lclear", 0, "l"), c("Lmclear", 1, "m", "l", "m"),
		c("Rpush", 1, "l", 1), c("Lpop", 1, "l"), c("Lexists", false, "l"),
	},
	"sets": {
		c("Sadd", 2, "s", "b", "a", "a"), c("Sadd", 0, "s", "a"), c("Sadd", mimei.ErrArg, "s"), c("Scard", 2, "s"), c("Smembers", list("a", "b"), "s"), c("Smembers", list(), "no"),
		c("Srem", 1, "s", "a", "a", "no"), c("Sismember", true, "s", "b"), c("Sismember", false, "s", "a"), c("Sadd", 3, "t", "b", "c", "d"),
		c("Sdiff", list("c", "d"), "t", "s", "no"), c("Sinter", list("b"), "t", "s"), c("Sinter", list(), "t", "no"), c("Sunion", list("b", "c", "d"), "s", "t"), c("Sdiff", mimei.ErrArg),
		c("Smove", true, "t", "s", "c"), c("Smove", false, "t", "s", "c"), c("Sscan", list("c"), "s", "b", "", 1, false), c("Srevscan", list("c", "b"), "s", "", "", 0, true),
		c("Sclear", 2, "s"), c("Smclear", 1, "t", "no"), c("Scard", 0, "t"),
		c("Sadd", 3, "a", "1", "2", "3"), c("Sadd", 2, "b", "3", "4"), c("Sdiffstore", 2, "to", "a", "b"), c("Smembers", list("1", "2"), "to"),
		c("Sinterstore", 1, "to", "a", "b"), c("Smembers", list("3"), "to"), c("Sunionstore", 4, "a", "a", "b"), c("Smembers", list("1", "2", "3", "4"), "a"),
		c("Sinterstore", 0, "to", "a", "no"), c("Sexists", false, "to"), c("Sunionstore", mimei.ErrArg, "to"), c("Sunionstore", mimei.ErrTooLarge, long, "a"),
		c("Srandmember", list("3", "4"), "b", 9), c("Srandmember", list(), "b", 0), c("Srandmember", list(), "no", 1), c("Srandmember", mimei.ErrArg, "b", -1), c("Scard", 2, "b"),
		c("Spop", list("3", "4"), "b", 2), c("Sexists", false, "b"), c("Spop", list(), "b", 1), c("Spop", mimei.ErrArg, "a", -1), c("Begin", nil, 9), c("Spop", list("1", "2", "3", "4"), "a", 4), c("Commit", nil), c("Scard", 0, "a"),
	},
	"sorted sets": {
		c("Zadd", 2, "z", map[string]any{"score": 1, "member": "a"}, map[string]any{"score": 5, "member": "b"}, map[string]any{"score": 2, "member": "a"}),
		c("Zadd", 0, "z", map[string]any{"score": 3, "member": "a"}), c("Zadd", mimei.ErrArg, "z"), c("Zcard", 2, "z"), c("Zscore", 3, "z", "a"), c("Zscore", mimei.ErrNotExist, "z", "no"),
		c("Zrank", 0, "z", "a"), c("Zrank", 1, "z", "b"), c("Zrank", -1, "z", "no"), c("Zrevrank", 1, "z", "a"), c("ZincrBy", 5, "z", 2, "a"), c("ZincrBy", 1, "z", 1, "c"),
		c("Zrange", pairs("c", 1, "a", 5, "b", 5), "z", 0, -1), c("Zrevrange", pairs("b", 5, "a", 5), "z", 0, 1), c("Zrange", list(), "z", 5, 9), c("Zrange", list(), "no", 0, -1),
		c("Zcount", 2, "z", 2, 5), c("Zcount", 0, "z", 5, 2), c("Zrangebyscore", pairs("a", 5), "z", 2, 5, 0, 1), c("Zrangebyscore", pairs("b", 5), "z", 2, 5, 1, -1),
		c("Zrangebyscore", list(), "z", 2, 5, 0, 0), c("Zrangebyscore", list(), "z", 2, 5, -1, 5), c("Zrevrangebyscore", pairs("b", 5, "a", 5, "c", 1), "z", 0, 9, 0, -1),
		c("Zrem", 1, "z", "a", "a", "no"), c("Zadd", 1, "z", map[string]any{"score": 7, "member": "a"}), c("Zremrangebyscore", 2, "z", 5, 7), c("Zcard", 1, "z"), c("Zremrangebyrank", 1, "z", 0, 0),
		c("Zadd", 1, "z", map[string]any{"score": max64, "member": "big"}), c("Zscore", max64, "z", "big"), c("ZincrBy", mimei.ErrRange, "z", 1, "big"), c("Zscore", max64, "z", "big"),
		c("Zclear", 1, "z"), c("Zmclear", 0, "z"),
	},
	// Clients use one name for several types.
	"one name": {
		c("Set", nil, "k", "s"), c("Hset", 1, "k", "f", 1), c("Zadd", 1, "k", map[string]any{"score": 1, "member": "a"}), c("Rpush", 1, "k", "l"), c("Sadd", 1, "k", "m"),
		c("Scan", list("k"), "", "", 0, true, 0), c("Scan", list("k"), "", "", 0, true, 4), c("Scan", mimei.ErrArg, "", "", 0, true, 5), c("Hset", 1, "j", "f", 1), c("Hset", 1, "l", "f", 1),
		c("Scan", list("j", "k"), "", "", 2, true, 2), c("Scan", list("l"), "k", "", 2, false, 2), c("RevScan", list("l", "k"), "", "", 2, true, 2), c("RevScan", list("k", "j"), "k", "", 0, true, 2),
		c("Del", 1, "k"), c("Get", nil, "k"), c("Hget", 1, "k", "f"), c("DBSize", 6), c("DBStat", map[string]any{"strings": 0, "lists": 1, "hashes": 3, "sets": 1, "zsets": 1, "seq": 14}), c("CheckIntegrity", nil, 0, "", false), c("Flush", 6), c("DBSize", 0),
	},
	"transactions": {
		c("Commit", mimei.ErrTx), c("Rollback", mimei.ErrTx), c("Begin", mimei.ErrArg, -1), c("Begin", nil, 0), c("Begin", mimei.ErrTx, 0),
		c("Set", nil, "k", 1), c("Incr", 2, "k"), c("Get", 2, "k"), c("Rollback", nil), c("Get", nil, "k"),
		c("Begin", nil, 10), c("Hset", 1, "h", "a", 1), c("Hset", 0, "h", "a", 2), c("Hscan", fields("a", 2), "h", "", "", 0, true), c("Zadd", 1, "z", map[string]any{"score": 1, "member": "a"}),
		c("Zrem", 1, "z", "a"), c("Zadd", 1, "z", map[string]any{"score": 4, "member": "a"}), c("Commit", nil), c("Hget", 2, "h", "a"), c("Zscore", 4, "z", "a"), c("Zrank", 0, "z", "a"),
		c("Begin", nil, 10), c("Hdel", 1, "h", "a"), c("Commit", nil), c("Hget", nil, "h", "a"), // deletes in a transaction last
		c("Begin", nil, 10), c("Set", nil, "k", 5), c("Commit", mimei.ErrArg, long), c("Commit", nil, "id"), c("TxStatus", true, "id"), c("TxStatus", mimei.ErrArg, ""),
		c("Begin", nil, 10), c("Set", nil, "k", 6), c("Commit", mimei.ErrExist, "id"), c("Get", 5, "k"), // done already
		c("TxStatus", false, "late"), c("Begin", nil, 10), c("Set", nil, "k", 7), c("Commit", mimei.ErrExist, "late"), c("Get", 5, "k"), // it was said to be lost
	},
	"arguments": {
		c("Hset", mimei.ErrArg, "h"), c("Set", mimei.ErrArg, "h", 1, 2), c("Lrange", mimei.ErrArg, "l", "x", 1),
	},
}

// What differs in a database of Redis's kind, where a key has one type.
var unified = []step{
	c("Set", nil, "k", "s"), c("Hset", mimei.ErrType, "k", "f", 1), c("Lpush", mimei.ErrType, "k", 1), c("Hmclear", mimei.ErrType, "k"), c("Hset", 1, "h", "f", 1),
	c("Get", mimei.ErrType, "h"), c("Del", 2, "h", "k"), c("Zadd", 1, "z", map[string]any{"score": 1 << 53, "member": "a"}),
	c("Zadd", mimei.ErrRange, "z", map[string]any{"score": 1<<53 + 1, "member": "a"}), c("Zscore", int64(1<<53), "z", "a"),
	c("Zrangebyscore", pairs("a", 1<<53), "z", -max64-1, max64, 0, -1),
}

func TestDatabaseCalls(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	doors := map[string]door{"http": p.http, "go": p.typed}
	for how, do := range doors {
		for name, steps := range tables {
			t.Run(how+"/"+name, func(t *testing.T) {
				mid := p.do("MMCreate", sid, "", "", "{{auto}}", 2, 0)
				run(t, do, p.do("MMOpen", sid, mid, "cur").(string), steps)
			})
		}
		t.Run(how+"/unified", func(t *testing.T) {
			name := "redis-" + how
			p.makeDB(name)
			run(t, do, p.do("MMOpen", p.root(), name, "cur").(string), unified)
		})
	}
}

// The Go client has every call.
func TestClientHasAll(t *testing.T) {
	p := start(t)
	resp, err := client.Get(p.url("/mimei/"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	names, err := mimei.As[[]string](p.names(resp.Body))
	if err != nil || len(names) < 100 {
		t.Fatal(names, err)
	}
	tried.mu.Lock()
	tried.all = names
	tried.mu.Unlock()
	for _, name := range names {
		if _, ok := reflect.TypeFor[*mimei.Client]().MethodByName(name); !ok {
			t.Errorf("the Go client has no %s", name)
		}
	}
}
