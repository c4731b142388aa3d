package gateways_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestHTTPWaitsThroughTakeover(t *testing.T) {
	tiertest.Extended(t)
	c := startCluster(t)
	name, at := c.owner.name+"/files", target{server: c.entry, user: c.owner}
	send := func(method, file, body string) response {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		r, err := at.request(ctx, method, "/fs/"+name+"/"+file, body, "Depth", "0")
		if err != nil {
			t.Errorf("%s %s: %v", method, file, err)
		}
		return r
	}
	succeeds := func(method, file, body, want string) {
		if r := send(method, file, body); r.status/100 != 2 || !strings.Contains(r.body, want) {
			t.Errorf("%s %s: status %d, %q", method, file, r.status, r.body)
		}
	}
	// A write may go out on a connection whose end the gateway has not noticed yet.
	write := func(file string) bool {
		r := send("PUT", file, "new")
		if r.status/100 != 2 && (r.status != http.StatusServiceUnavailable || r.header.Get("Retry-After") == "") {
			t.Errorf("PUT %s: status %d, %v, %q", file, r.status, r.header, r.body)
		}
		return r.status/100 == 2
	}
	var wg sync.WaitGroup
	read := func() {
		wg.Go(func() { succeeds("GET", "a", "", "old") })
		wg.Go(func() {
			succeeds("PROPFIND", "a", `<propfind xmlns="DAV:"><prop><unusual/></prop></propfind>`, "unusual")
		})
	}
	c.create(t, c.owner, "fs", name)
	succeeds("PUT", "a", "old", "")

	c.move(t, name, c.a)
	succeeds("GET", "a", "", "old")
	c.a.signal(syscall.SIGSTOP)
	read()
	write("frozen")
	wg.Wait()
	c.a.signal(syscall.SIGCONT)

	c.move(t, name, c.b)
	uploads := c.s3Uploads(t, c.b)
	c.b.kill()
	for _, upload := range uploads {
		wg.Go(upload)
	}
	read()
	defer wg.Wait()
	for try := range 4 {
		if file := fmt.Sprint("killed", try); write(file) {
			succeeds("GET", file, "", "new")
			return
		}
	}
	t.Error("no PUT has waited for the successor")
}

// s3Uploads opens a bucket at a server, and returns PUTs at the entry that must succeed: one whose body the
// entry keeps, and one that it streams. The entry has no S3 connection to that server yet, so it knows that
// none of them has arrived there.
func (c *cluster) s3Uploads(t *testing.T, primary *server) (uploads []func()) {
	if c.entry.s3 == "" {
		return nil
	}
	const bucket = "takeover"
	c.create(t, c.owner, "fs", bucket)
	c.enableS3(t, bucket)
	c.move(t, bucket, primary)
	for key, content := range map[string]string{"small": "new", "large": strings.Repeat("0123456789", 20_000)} {
		eventually(t, "put the old "+key, func(ctx context.Context) error {
			_, err := target{server: primary, user: c.owner}.s3Call(ctx, http.MethodPut, bucket+"/"+key, "old")
			return err
		})
		uploads = append(uploads, func() {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			at := target{server: c.entry, user: c.owner}
			if _, err := at.s3Call(ctx, http.MethodPut, bucket+"/"+key, content); err != nil {
				t.Errorf("S3 PUT %s: %v", key, err)
			} else if got, err := at.s3Call(ctx, http.MethodGet, bucket+"/"+key, ""); err != nil || got != content {
				t.Errorf("S3 GET %s: %d bytes, want %d: %v", key, len(got), len(content), err)
			}
		})
	}
	return uploads
}
