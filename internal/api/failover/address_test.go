package failover

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestParseList(t *testing.T) {
	for text, want := range map[string]string{
		"a:1":                        "[http://a:1]",
		"http://a:7400/#volumes":     "[http://a:7400]",
		"https://a/atoll/?x=1":       "[https://a/atoll]",
		"unix:/x,y/api":              "[unix:/x,y/api]",
		"unix:/x, a:1,https://a:1/":  "[unix:/x https://a:1]",
		"127.0.0.1:1,http://[::1]:2": "[http://127.0.0.1:1 http://[::1]:2]",
	} {
		if got, err := ParseList(text, false); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%q: %v, %v; want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"", "a", "unix:", "a:1,", "a:1,b", "a:1,https://", "a:1,http://b:1", strings.Repeat("a:1,", maxAddresses) + "a:1"} {
		if got, err := ParseList(text, false); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%q: %v, %v; want a refusal", text, got, err)
		}
	}
}

func TestLearnedAddresses(t *testing.T) {
	reported := []string{"127.0.0.1:1", "[::1]:2", "b:1", "0.0.0.0:3", ":4", "", "unix:/x", "http://c:1", "u@d:1"}
	for origin, want := range map[string]string{
		"https://a:1":         "[https://b:1]",
		"https://127.0.0.1:9": "[https://b:1]", // This is a tunnel.
		"https://localhost:1": "[https://127.0.0.1:1 https://[::1]:2 https://b:1]",
		"http://127.0.0.1:1":  "[http://127.0.0.1:1 http://[::1]:2]",
		"http://a:1":          "[]",
		"unix:/x":             "[]",
	} {
		a, _ := Parse(origin, false)
		transport := New(Options{Servers: []Address{a}})
		transport.Learn(a, "ours", reported)
		transport.Learn(a, "theirs", []string{"x:1", "y:1"})
		if got, _ := transport.Memory().Cluster(); fmt.Sprint(got.Servers) != want {
			t.Errorf("from %s: %v, want %s", origin, got.Servers, want)
		}
	}
}

func FuzzAddresses(f *testing.F) {
	f.Add("127.0.0.1:1,b:1,unix:/x")
	f.Fuzz(func(t *testing.T, text string) {
		given, _ := ParseList("a:1,"+text, false)
		for _, a := range append(given, usable(Address{URL: "http://127.0.0.1:1"}, strings.Split(text, ","), true)...) {
			if !a.Local() && !a.usesTLS() {
				t.Errorf("%v is plain text beyond loopback", a)
			}
		}
	})
}
