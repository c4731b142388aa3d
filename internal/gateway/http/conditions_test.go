package http

import (
	"io"
	nethttp "net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// late is a body of one byte, which calls a function when the server asks for it.
type late struct {
	first func()
	io.Reader
}

func (l *late) Read(p []byte) (int, error) {
	if l.first != nil {
		l.first()
		l.first = nil
	}
	return l.Reader.Read(p)
}

// send returns the status of a request. Its body is read only when the gateway has begun to.
func send(t *testing.T, method, url string, first func(), h ...string) int {
	req, err := nethttp.NewRequestWithContext(t.Context(), method, url, &late{first, strings.NewReader("x")})
	if err != nil {
		t.Error(err)
		return 0
	}
	req.ContentLength, req.Close = 1, true
	req.Header.Set("Expect", "100-continue")
	for i := 0; i < len(h); i += 2 {
		req.Header.Set(h[i], h[i+1])
	}
	resp, err := (&nethttp.Transport{ExpectContinueTimeout: idle}).RoundTrip(req)
	if err != nil {
		t.Error(err)
		return 0
	}
	resp.Body.Close()
	return resp.StatusCode
}

// Of requests with the same condition that are under way at once, one succeeds.
func TestConditionsAtOnce(t *testing.T) {
	c, url := serve(t)
	tree := files.At(c.Do, "now")
	race := func(method, name string, won int, h ...string) {
		t.Helper()
		got := make([]int, 8)
		var begun, all sync.WaitGroup
		begun.Add(len(got))
		for i := range got {
			var first func()
			if method == "PUT" {
				first = func() { begun.Done(); begun.Wait() }
			}
			all.Go(func() { got[i] = send(t, method, url+"/fs/now:/"+name, first, h...) })
		}
		all.Wait()
		if slices.Sort(got); got[0] != won || got[1] != 412 || got[len(got)-1] != 412 {
			t.Errorf("%s %q: %v", method, h, got)
		}
	}
	tag := func() string {
		e, err := tree.Stat(t.Context(), "f")
		no(t, err)
		return e.ETag
	}
	race("PUT", "f", 201, "If-None-Match", "*")
	race("PUT", "link", 201, "If-None-Match", "*", files.HeaderType, files.TypeSymlink)
	race("PUT", "f", 204, "If-Match", tag())
	race("PATCH", "f", 204, "If-Match", tag(), "Content-Range", "bytes 0-0/*")
	race("PATCH", "f", 204, "If-Match", tag(), files.HeaderMode, "600")
	race("PATCH", "part", 204, "If-None-Match", "*", "Content-Range", "bytes 0-0/*")
	if got := names(t, tree, ""); !slices.Equal(got, []string{"f", "link", "part"}) {
		t.Errorf("left behind %q", got)
	}
}

// Every request that changes something looks at its conditions, also at what a mount did
// while its body came.
func TestConditionsOfChanges(t *testing.T) {
	var b shelf
	c, url := serveShelf(t, &b)
	tree, mount := files.At(c.Do, "now"), b.now.Attach(fs.ClientOptions{})
	defer mount.Close()
	made := func() {
		if _, err := mount.Make(fs.Root, "f", fs.Make{Mode: 0o644}); err != nil {
			t.Error(err)
		}
	}
	if got := send(t, "PUT", url+"/fs/now:/f", made, "If-None-Match", "*"); got != 412 {
		t.Errorf("PUT of what was made meanwhile: %d", got)
	}
	for _, x := range []struct {
		method, name, to string
		want             int
	}{{"COPY", "f", "g", 201}, {"MOVE", "g", "h", 201}, {"DELETE", "h", "", 204}} {
		e, err := tree.Stat(t.Context(), x.name)
		no(t, err)
		for _, try := range []struct {
			tag  string
			want int
		}{{`"other"`, 412}, {e.ETag, x.want}} {
			if got := send(t, x.method, url+"/fs/now:/"+x.name, nil, "If-Match", try.tag, "Destination", "/fs/now:/"+x.to); got != try.want {
				t.Fatalf("%s if it is %s: %d, want %d", x.method, try.tag, got, try.want)
			}
		}
	}
}
