package http

import (
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestLocksExpireAndAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table lockTable
		var released atomic.Int32
		add := func(l lock) (*lock, error) {
			l.expires, l.hold = time.Now().Add(time.Minute), &hold{release: func() { released.Add(1) }}
			return &l, table.add(&l)
		}
		kept, err := add(lock{path: "kept", user: "alice"})
		no(t, err)
		for i := 1; i < maxUserLocks; i++ {
			_, err := add(lock{path: fmt.Sprint(i), user: "alice"})
			no(t, err)
		}
		if _, err := add(lock{path: "more", user: "alice"}); !errors.Is(err, atoll.ErrNoSpace) {
			t.Errorf("one lock too many: %v", err)
		}
		for range maxSharedLocks {
			_, err := add(lock{medium: 2, path: "kept", user: "bob", shared: true})
			no(t, err)
		}
		if _, err := add(lock{medium: 2, path: "kept", user: "bob", shared: true}); !errors.Is(err, atoll.ErrNoSpace) {
			t.Errorf("one shared lock too many: %v", err)
		}
		table.extend(kept.token, time.Now().Add(2*time.Minute))
		for _, want := range []int{1, 0} {
			synctest.Sleep(time.Minute)
			if got := len(table.current(0)); got != want || int(released.Load()) != maxUserLocks+maxSharedLocks-want {
				t.Errorf("%d locks are left, want %d; %d were released", got, want, released.Load())
			}
		}
	})
}

func TestLockTime(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"Second-600": 10 * time.Minute, "Second-5, Infinite": 5 * time.Second, "Second-0": time.Second,
		"": time.Hour, "Infinite": time.Hour, "Second-4100000000": time.Hour, "Second-99999999999999999999": time.Hour,
	} {
		if got := lockTime(header); got != want {
			t.Errorf("%q: %v, want %v", header, got, want)
		}
	}
}

// A client that syncs would take the files that a listing lacks for deleted.
func TestFailedListingIsNotWhole(t *testing.T) {
	self := &resource{dir: true, members: []os.FileInfo{memberName{name: "a"}, memberName{name: "b"}}}
	s := httptest.NewServer(nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		tree := &davTree{self: self, member: func(name string) (*resource, error) {
			if name == "b" {
				return nil, &os.PathError{Err: atoll.ErrIO}
			}
			return &resource{name: name}, nil
		}}
		if err := (&request{w: w, r: r, ctx: r.Context()}).propfindNames(tree); !errors.Is(err, errBegun) || !errors.Is(err, atoll.ErrIO) {
			t.Errorf("the listing ended with %v", err)
		}
	}))
	defer s.Close()
	text, _ := davClient{T: t, base: s.URL}.do(207, "PROPFIND", "", "", "Depth", "1")
	if !strings.Contains(text, "/fs/a") || strings.Contains(text, "</D:multistatus>") {
		t.Errorf("the answer is %s", text)
	}
}

func TestParseIf(t *testing.T) {
	got, err := parseIf(`</a> (<t1> ["e"]) (Not<t2>)</b>(not [W/"x"])`)
	want := []conditionList{
		{"/a", []condition{{token: "t1"}, {etag: `"e"`}}}, {"/a", []condition{{not: true, token: "t2"}}}, {"/b", []condition{{not: true, etag: `W/"x"`}}},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	for _, bad := range []string{"()", "(<a>", "<a>", "<a><b>(<c>)", "(Not)", "(<a> Not)", "(Not Not <a>)", "((<a>))", "[e]", "(<>)", "(<a)", "x", ")"} {
		if _, err := parseIf(bad); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func FuzzParseIf(f *testing.F) {
	f.Add(`</a> (<t1> ["e"]) (Not <t2>)`)
	f.Fuzz(func(t *testing.T, header string) {
		lists, _ := parseIf(header)
		for _, list := range lists {
			if len(list.conditions) == 0 {
				t.Errorf("%q has an empty list, which would always hold", header)
			}
		}
	})
}

func mustBeXML(t *testing.T, text string) {
	for decoder := xml.NewDecoder(strings.NewReader(text)); ; {
		if _, err := decoder.Token(); err == io.EOF {
			return
		} else if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
	}
}

func FuzzParseXML(f *testing.F) {
	f.Add([]byte(exclusiveLock))
	f.Fuzz(func(t *testing.T, body []byte) {
		if root, _ := parseXML(body); root != nil {
			var b strings.Builder
			root.writeContent(&b)
			mustBeXML(t, b.String())
		}
	})
}

func FuzzDecodeProperties(f *testing.F) {
	f.Add([]byte(`{"version":1,"properties":[{"space":"s","name":"a","xml":"<b>1</b>"}]}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		all := decodeProperties(value)
		for name, p := range all {
			mustBeXML(t, "<"+name.Local+">"+string(p.InnerXML)+"</"+name.Local+">")
		}
		again, err := encodeProperties(all)
		if err != nil || len(decodeProperties(again)) != len(all) {
			t.Errorf("%q became %q, %v", value, again, err)
		}
	})
}
