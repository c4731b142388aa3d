package rdbtest

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
)

// Library is a library of functions, whose function "answer" returns 42.
const Library = "#!lua name=lib\nredis.register_function('answer', function() return 42 end)"

// integers returns the boundary values of each encoded integer width, and texts that only look like integers.
func integers() []string {
	list := []string{"0", "12", "13", "007", "-0", "+1", "9223372036854775808", ""}
	for _, bits := range []int{7, 12, 15, 23, 31, 63} {
		top := int64(1)<<bits - 1
		list = append(list, fmt.Sprint(top), fmt.Sprint(top-1), fmt.Sprint(-top-1), fmt.Sprint(top/2+1))
	}
	return list
}

// Fill gives the selected database keys of each type, in each encoding that the server has.
func (s *Server) Fill() {
	s.t.Helper()
	random := rand.NewChaCha8([32]byte{})
	noise := func(n int) string {
		p := make([]byte, n)
		_, _ = random.Read(p) // it never fails
		return string(p)
	}
	var sized []string // These sizes lie around the limits of each length encoding.
	for _, n := range []int{1, 63, 64, 125, 126, 127, 253, 254, 4095, 4096, 16377, 16378, 16379, 16383, 16384, 70000} {
		sized = append(sized, noise(n))
	}
	values := append(integers(), sized...)
	for i, v := range values {
		s.Must("SET", "string:"+strconv.Itoa(i), v)
	}
	s.Must("SET", "", "empty name")
	s.Must("SET", "12345", strings.Repeat("abc", 50))
	s.Must("SET", noise(200), strings.Repeat(noise(5000), 150)) // This value is compressed, and read in several parts.
	s.Must("SET", "string:long", noise(600<<10))
	s.Must(append([]string{"RPUSH", "list:mixed"}, values...)...)
	s.Must(append([]string{"SADD", "set:small"}, integers()...)...)
	s.Must(append([]string{"SADD", "set:table"}, values...)...)
	s.Must("RPUSH", "list:huge", "a", noise(600<<10), "b")
	s.collections(integers(), "small")
	s.collections(values, "table")
	many := make([]string, 3000)
	for i := range many {
		many[i] = "element-" + strconv.Itoa(i)
	}
	s.Must("CONFIG", "SET", "list-compress-depth", "1")
	s.Must(append([]string{"RPUSH", "list:many"}, many...)...)
	s.collections(many, "many")
	s.Run(`SADD ints:16 -1 1 32767
		SADD ints:32 -32769 5
		SADD ints:64 -9223372036854775808 9223372036854775807
		ZADD zset:small inf high -inf low 0.1 tenth 1e300 large 4.9e-324 tiny
		ZADD zset:table inf high -inf low 0.1 tenth 1e300 large
		PFADD log a b c
		GEOADD places 13.4 52.5 berlin
		PEXPIREAT string:1 4102444800123
		PEXPIREAT hash:many 4102444800456`)
	s.streams(values)
	if s.Version >= 700 {
		s.Must("FUNCTION", "LOAD", Library)
		s.Must("DEBUG", "QUICKLIST-PACKED-THRESHOLD", "1000")
		s.Must("RPUSH", "list:plain", "a", noise(9000), "b")
	}
}

func (s *Server) collections(values []string, name string) {
	s.t.Helper()
	hash, zset := []string{"HSET", "hash:" + name}, []string{"ZADD", "zset:" + name}
	for i, v := range values {
		hash = append(hash, v, values[len(values)-1-i])
		zset = append(zset, strconv.FormatFloat(float64(i-7)*1.5, 'g', -1, 64), v)
	}
	s.Must(hash...)
	s.Must(zset...)
}

func (s *Server) streams(values []string) {
	s.t.Helper()
	for i, v := range values {
		if len(v) == 16378 && s.Version > 700 { // later servers may refuse Redis 7.0's entry of this size
			continue
		}
		id := fmt.Sprintf("%d-%d", 1+i*i*i*i*i*i, (len(values)-i)*5000)
		if i%3 == 0 {
			s.Must("XADD", "stream:mixed", id, v, "other", "x", v)
		} else {
			s.Must("XADD", "stream:mixed", id, "name", v)
		}
	}
	for i := range 230 {
		s.Must("XADD", "stream:groups", fmt.Sprintf("%d-%d", 1+i/3, i%3), "n", strconv.Itoa(i))
	}
	s.Run(`XADD stream:mixed 18446744073709551615-18446744073709551615 last one
		XGROUP CREATE stream:groups busy 0
		XGROUP CREATE stream:groups idle $
		XGROUP CREATE stream:groups late 40-1
		XREADGROUP GROUP busy ann COUNT 5 STREAMS stream:groups >
		XREADGROUP GROUP busy bob COUNT 120 STREAMS stream:groups >
		XREADGROUP GROUP late cat COUNT 1 NOACK STREAMS stream:groups >
		XACK stream:groups busy 1-1 9-0
		XCLAIM stream:groups busy ann 0 20-0 RETRYCOUNT 9
		XDEL stream:groups 1-0 30-1
		XGROUP CREATE stream:empty waiting $ MKSTREAM
		XADD stream:emptied 5-5 a b
		XDEL stream:emptied 5-5`)
	s.Must("XREADGROUP", "GROUP", "late", "", "COUNT", "2", "STREAMS", "stream:groups", ">")
}
