package server

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/base/host/hosttest"
)

// BenchmarkCreate creates volumes in one directory through Curve's gateway, each
// caller on a connection of its own. It reports the creates that succeed a second, and
// how many fail. Run it with -benchtime 10000x.
func BenchmarkCreate(b *testing.B) {
	for _, callers := range []int{1, 100, 1000} {
		b.Run(fmt.Sprint("callers=", callers), func(b *testing.B) {
			call := benchGateway(b, callers)
			if err := call("mkdir", "/dir"); err != nil {
				b.Fatal(err)
			}
			var next, failed atomic.Int64
			var wg sync.WaitGroup
			b.ResetTimer()
			for range callers {
				wg.Go(func() {
					for i := next.Add(1); i <= int64(b.N); i = next.Add(1) {
						if err := call("create", fmt.Sprint("/dir/v", i)); err != nil && failed.Add(1) == 1 {
							b.Log(err)
						}
					}
				})
			}
			wg.Wait()
			b.StopTimer()
			b.ReportMetric(float64(int64(b.N)-failed.Load())/b.Elapsed().Seconds(), "creates/s")
			b.ReportMetric(float64(failed.Load()), "failed")
		})
	}
}

// benchGateway starts a server and returns a function that makes one call of Curve.
func benchGateway(b *testing.B, conns int) func(name, path string) error {
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "at-")
	check(err)
	b.Cleanup(func() { _ = os.RemoveAll(dir) })
	port, err := hosttest.Ports(3)
	check(err)
	flags := pflag.NewFlagSet("server", pflag.ContinueOnError)
	AddFlags(flags)
	check(flags.Parse([]string{"--data", dir, "--listen", fmt.Sprint("127.0.0.1:", port), "--nbd", "none", "--redis", "none", "--spare", "0"}))
	cfg, err := LoadConfig(flags, []string{"ATOLL_CONFIG=/dev/null"})
	check(err)
	s, err := Start(b.Context(), cfg, Options{Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))})
	check(err)
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: conns}}
	b.Cleanup(func() {
		client.CloseIdleConnections()
		check(s.Stop())
	})
	return func(name, path string) error {
		body := fmt.Sprintf(`{"owner":"bench","path":%q,"length":%d}`, path, int64(10<<30))
		resp, err := client.Post("http://"+s.APIAddr()+"/curve/v1/"+name, "application/json", strings.NewReader(body))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		var reply struct{ Code int }
		if err != nil || json.Unmarshal(text, &reply) != nil || reply.Code != 0 || resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s %s: %s %s %v", name, path, resp.Status, text, err)
		}
		return nil
	}
}
