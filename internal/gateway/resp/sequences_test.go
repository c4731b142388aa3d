package resp_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// typedReply is a reply with all that the protocol says of it.
type typedReply struct {
	kind  byte
	text  string // A null has the text "-1".
	parts []typedReply
}

func (r typedReply) String() string {
	if r.parts != nil {
		return fmt.Sprintf("%c%v", r.kind, r.parts)
	}
	return fmt.Sprintf("%c%q", r.kind, r.text)
}

func (c *client) typedReply() (r typedReply) {
	line, err := c.r.ReadString('\n')
	if err != nil {
		c.t.Fatalf("read a reply: %v", err)
	}
	r.kind, r.text = line[0], strings.TrimSuffix(line[1:], "\r\n")
	switch n, _ := strconv.Atoi(r.text); {
	case n < 0 && r.kind == '$':
		r.kind = '0'
	case r.kind == '$' || r.kind == '=':
		p := make([]byte, n+2)
		if _, err := io.ReadFull(c.r, p); err != nil {
			c.t.Fatalf("read a reply: %v", err)
		}
		r.text = string(p[:n])
	case r.kind == '%':
		n *= 2
		fallthrough
	case r.kind == '*' || r.kind == '~':
		for range n {
			r.parts = append(r.parts, c.typedReply())
		}
	}
	return r
}

// each calls fn for a reply and all that is in it.
func (r *typedReply) each(fn func(*typedReply)) {
	fn(r)
	for i := range r.parts {
		r.parts[i].each(fn)
	}
}

// sortParts sorts the parts of a reply in groups of a size.
func (r *typedReply) sortParts(size int) {
	groups := slices.Collect(slices.Chunk(r.parts, size))
	slices.SortFunc(groups, func(a, b []typedReply) int { return strings.Compare(a[0].text, b[0].text) })
	r.parts = slices.Concat(groups...)
}

// normalize removes what order, chance and the clock have put into the reply to a command.
func (r *typedReply) normalize(a []string) {
	if a[0] == "eval" {
		a = a[3:]
	}
	if r.kind == '-' || r.kind == '+' || r.kind == '*' && r.parts == nil {
		return
	}
	name := strings.ToLower(a[0])
	if strings.HasPrefix(strings.TrimPrefix(name, "b"), "z") {
		r.each(func(r *typedReply) {
			if r.text == "-0" { // Atoll stores -0 as 0.
				r.text = "0"
			}
		})
	}
	switch name {
	case "dbsize": // Redis counts expired keys for a while.
		r.text = ""
	case "hkeys", "hvals", "smembers", "sinter", "sunion", "sdiff", "spop", "keys":
		r.sortParts(1)
	case "sort", "sort_ro":
		if unsorted(a) {
			r.sortParts(1)
		}
	case "hgetall":
		r.sortParts(2)
	case "scan", "sscan":
		r.parts[1].sortParts(1)
	case "hscan", "zscan":
		r.parts[1].sortParts(2)
	case "srandmember", "hrandfield", "zrandmember", "randomkey":
		r.each(func(r *typedReply) { r.text = "" })
	case "ttl", "pttl", "expiretime", "pexpiretime": // Only the number of digits is compared, away from where it changes.
		if n, _ := strconv.ParseFloat(r.text, 64); n > 0 {
			r.text = fmt.Sprint(len(fmt.Sprintf("%.0f", 1.5*n)), " digits")
		}
	case "xpending":
		for _, entry := range r.parts {
			if len(entry.parts) == 4 && entry.parts[2].kind == ':' {
				entry.parts[2].text = "idle"
			}
		}
	case "xinfo":
		r.each(func(r *typedReply) {
			for i := range r.parts {
				if p := &r.parts[i]; p.kind == ':' && (len(p.text) > 9 || i > 0 && slices.Contains([]string{"idle", "radix-tree-keys", "radix-tree-nodes"}, r.parts[i-1].text)) {
					p.text = "any"
				}
			}
		})
	}
}

// runSequence pipelines commands to empty databases, and returns their normalized replies.
func (c *client) runSequence(protocol string, commands [][]string) []string {
	c.want("+RESET", "RESET")
	c.want("+OK", "FLUSHALL")
	c.do("HELLO", protocol)
	var requests strings.Builder
	for _, a := range commands {
		requests.WriteString(encode(a...))
	}
	var sending sync.WaitGroup
	defer sending.Wait()
	_ = c.SetDeadline(time.Now().Add(2 * time.Minute))                 // A failure shows when the replies are read.
	sending.Go(func() { _, _ = io.WriteString(c, requests.String()) }) // A failure shows when the replies are read.
	var replies []string
	var queued [][]string
	for _, a := range commands {
		r := c.typedReply()
		switch {
		case r.kind == '+' && r.text == "QUEUED":
			queued = append(queued, a)
		case a[0] == "exec" || a[0] == "discard":
			for i := range min(len(r.parts), len(queued)) {
				r.parts[i].normalize(queued[i])
			}
			queued = nil
		default:
			r.normalize(a)
		}
		replies = append(replies, r.String())
	}
	return replies
}

// Random sequences of commands have the replies that Redis gives, in both protocols, at the primary
// and through another server. ATOLL_SEED draws others, and ATOLL_COMMANDS says how many commands.
func TestSequencesLikeRedis(t *testing.T) {
	tiertest.Standard(t)
	const length = 250
	t.Setenv("LC_ALL", "C") // Redis compares strings by the locale.
	theirs, servers := redis(t), startCluster(t, 0)
	theirs.want("+OK", "CONFIG", "SET", "hz", "500") // Otherwise Redis's timeouts take 100 ms.
	servers.noLogin = true
	servers.join()
	servers.join()
	ours := []*client{dial(t, servers.addrs[0]), dial(t, servers.addrs[1])}
	total := 5000
	if tiertest.FullSize() {
		total = 200_000
	}
	seed, failures := tiertest.SeedOr(t, 1), 0
	for i := range numberFrom(t, "ATOLL_COMMANDS", total) / length {
		g := sequenceGenerator{Rand: rand.New(rand.NewPCG(seed, uint64(i)))}
		protocol, commands := g.pick("2", "3"), g.sequence(length)
		want := theirs.runSequence(protocol, commands)
		for server, where := range []string{"at the primary", "through another server"} {
			have := ours[server].runSequence(protocol, commands)
			if slices.Equal(have, want) {
				continue
			}
			at := 0
			for have[at] == want[at] {
				at++
			}
			t.Errorf("sequence %d in RESP%s %s, after %q:\n%q\nHere:  %.600s\nRedis: %.600s", i, protocol, where, commands[max(at-6, 0):at], commands[at], have[at], want[at])
			if failures++; failures == numberFrom(t, "ATOLL_FAILURES", 20) {
				t.FailNow()
			}
			break
		}
	}
}

func TestTinyIncrements(t *testing.T) {
	x := startCluster(t, 1).dial(0, "alice")
	for _, tiny := range []string{"0x1p-2000000000", "1e-99999999"} {
		x.want("0", "INCRBYFLOAT", "zero", tiny)
		x.want(":1", "HSET", tiny, "f", tiny)
		x.want("0", "HINCRBYFLOAT", tiny, "f", "0")
	}
}

// Records of about 64 KiB meet the limit of the lengths in the database's cache.
func TestValuesOfEveryLengthNear64KiB(t *testing.T) {
	x := startCluster(t, 1).dial(0, "alice")
	for n := 1<<16 - 40; n <= 1<<16; n++ {
		key, value := fmt.Sprint("k", n), strings.Repeat("x", n)
		x.runAll(fmt.Sprintf("HSET %s f v other v\nHDEL %[1]s f\nSET s%[1]s v\nDEL s%[1]s", key))
		x.do("HSET", key, "f", value)
		x.do("SET", "s"+key, value)
	}
	for i := range 20 { // This makes the database's Tx drop its own copies.
		x.do("EVAL", "for i = 1, 1000 do redis.call('set', ARGV[1] .. ':' .. i, i) end", "0", fmt.Sprint(i))
	}
	for n := 1<<16 - 40; n <= 1<<16; n++ {
		x.want(fmt.Sprint(":", n), "HSTRLEN", fmt.Sprint("k", n), "f")
		x.want(fmt.Sprint(":", n), "STRLEN", fmt.Sprint("sk", n))
	}
}
