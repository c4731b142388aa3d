package resp_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Programs of Redis's libraries for Python and Node.js run, and its tools without a warning.
func TestForeignClients(t *testing.T) {
	tiertest.Standard(t)
	addr, _ := start(t, resp.Options{})
	host, port, _ := net.SplitHostPort(addr)
	for _, c := range []struct{ debian, probe, command, want string }{
		{"python3-redis", "/usr/bin/python3 -c __import__('redis')", "/usr/bin/python3 testdata/shop.py %s %s", "done"},
		{"node-redis", "node -e require('redis')", "node testdata/shop.js %s %s", "done"},
		{"redis-tools", "redis-benchmark --version", "redis-benchmark -h %s -p %s -n 100 -c 4 -q", "MSET"},
		{"redis-tools", "redis-cli --version", "redis-cli -h %s -p %s --bigkeys", "Biggest   list found"},
	} {
		t.Run(c.debian, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			run := func(line string) (string, error) {
				args := strings.Fields(line)
				cmd := exec.CommandContext(ctx, args[0], args[1:]...)
				cmd.Env = append(os.Environ(), "NODE_PATH=/usr/share/nodejs:/usr/lib/nodejs")
				out, err := cmd.CombinedOutput()
				return string(out), err
			}
			if out, err := run(c.probe); err != nil {
				t.Skipf("%s is not installed: %v\n%s", c.debian, err, out)
			}
			out, err := run(fmt.Sprintf(c.command, host, port))
			if err != nil || !strings.Contains(out, c.want) || strings.Contains(out, "WARN") || strings.Contains(out, "ERR") {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}

// A typical program of go-redis runs in both versions of the protocol.
func TestGoRedis(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	ctx := t.Context()
	for _, protocol := range []int{2, 3} {
		r := goredis.NewClient(&goredis.Options{Addr: addr, Protocol: protocol, DB: protocol, ClientName: "shop", ReadTimeout: time.Minute})
		defer r.Close()
		want := func(cmd goredis.Cmder, end string) {
			t.Helper()
			if cmd.Err() != nil || !strings.HasSuffix(cmd.String(), end) {
				t.Errorf("RESP%d: %v, want %s", protocol, cmd, end)
			}
		}
		want(r.HSet(ctx, "stock", "tea", 20), ": 1")
		sell := func(tx *goredis.Tx) error {
			left, err := tx.HGet(ctx, "stock", "tea").Int()
			_, perr := tx.TxPipelined(ctx, func(p goredis.Pipeliner) error {
				p.HSet(ctx, "stock", "tea", left-1)
				p.ZIncrBy(ctx, "sold", 0.5, "tea")
				return p.RPush(ctx, "orders", left).Err()
			})
			return errors.Join(err, perr)
		}
		var buyers sync.WaitGroup
		for range 9 {
			buyers.Go(func() {
				for errors.Is(r.Watch(ctx, sell, "stock"), goredis.TxFailedErr) {
				}
			})
		}
		want(r.BLPop(ctx, time.Minute, "orders"), "[orders 20]")
		buyers.Wait()
		want(r.HGetAll(ctx, "stock"), "map[tea:11]")
		want(r.ZRangeWithScores(ctx, "sold", 0, -1), "[{4.5 tea}]")
		want(goredis.NewScript("return redis.call('llen', KEYS[1])").Run(ctx, r, []string{"orders"}), ": 8")
		want(r.Scan(ctx, 0, "s*", 100), "[sold stock]")
		want(r.ClientInfo(ctx), "")
		want(r.Command(ctx), "")
		news := r.Subscribe(ctx, "news")
		_, err := news.Receive(ctx)
		want(r.Publish(ctx, "news", "open"), "")
		if m, merr := news.ReceiveMessage(ctx); errors.Join(err, merr, news.Close()) != nil || m.Payload != "open" {
			t.Errorf("RESP%d: message %v: %v, %v", protocol, m, err, merr)
		}
	}
}
