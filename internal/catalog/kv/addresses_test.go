package kv

import (
	"strings"
	"testing"

	"go.etcd.io/etcd/server/v3/embed"
)

// Every address that is accepted is one that etcd can parse.
func FuzzAddressMessage(f *testing.F) {
	for _, addr := range []string{"a:1", "[::1]:7402", "a", "a:1/b", "u@a:1", "a :1", "a:x", ""} {
		f.Add(`{"cluster":1,"member":2,"addr":"` + addr + `","others":["b:1"]}`)
	}
	f.Fuzz(func(t *testing.T, text string) {
		msg, err := readAddressMessage(strings.NewReader(text))
		if err != nil || strings.Contains(msg.Addr, ",") { // A comma would end the entry below.
			return
		}
		cfg := embed.Config{InitialCluster: "m=https://" + msg.Addr}
		if _, _, err := cfg.PeerURLsMapAndToken("etcd"); err != nil {
			t.Fatalf("%q was accepted: %v", msg.Addr, err)
		}
	})
}
