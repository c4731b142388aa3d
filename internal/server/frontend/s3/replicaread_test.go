package s3_test

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func randomText(size int) string {
	p := make([]byte, size)
	rand.Read(p)
	return string(p)
}

// fromReplicas returns how many bytes the gateway reads from its replica during a call.
func (c *cluster) fromReplicas(t *testing.T, during func()) int {
	metric := func() int {
		m := regexp.MustCompile("\natoll_s3_replica_read_bytes_total (.*)").FindStringSubmatch(clienttest.Get(t, c.gateway, "/metrics"))
		n, err := strconv.ParseFloat(m[1], 64)
		noError(t, err)
		return int(n)
	}
	before := metric()
	during()
	return metric() - before
}

func TestLargeReadsAtAnotherServer(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testLargeReadsAtAnotherServer)
}

func testLargeReadsAtAnotherServer(t *testing.T) {
	c := startCluster(t)
	c.primary, c.gateway = c.gateway, c.primary // The gateway has the only replica.
	c.alice = c.alice.at(c.gateway)
	b, content := c.bucket(t, "large"), randomText(24<<20+100)
	b.want(200, "PUT", "k", content, "X-Amz-Meta-Colour", "blue")
	if rec, err := c.primary.Env().Catalog.MediumByName(t.Context(), "large"); err != nil || rec.Encrypted() {
		noError(t, err)
		wantEqual(t, "encrypted bytes from replicas", c.fromReplicas(t, func() { b.wantContent("k", content) }), 0)
		return
	}

	wantEqual(t, "the bytes from replicas", c.fromReplicas(t, func() {
		h := b.wantContent("k", content).header
		wantEqual(t, "the headers", fmt.Sprint(h["Etag"], h["X-Amz-Meta-Colour"], h["Atoll-S3-Locate"], h["Atoll-S3-Length"]), "["+etagOf(content)+"] [blue] [] []")
	}), len(content))
	wantEqual(t, "the bytes of a range from replicas", c.fromReplicas(t, func() {
		got := b.want(206, "GET", "k", "", "Range", "bytes=4097-5000000")
		wantEqual(t, "a range being right", got.body == content[4097:5000001], true)
	}), 5000001-4097)
	offer := b.sign(b.at(c.primary).request("GET", "k", ""))
	offer.Header.Set("Atoll-S3-Locate", locate.ALPN) // A client gets no locations.
	wantEqual(t, "a client getting the content", b.expect(200, offer).body == content, true)

	// The primary sends the content when the gateway is short of memory, and from a hole on.
	share := c.gateway.Env().Memory.Share(budget.HTTP)
	claim := share.Claim()
	claim.Set(share.Limit() * 3 / 4)
	wantEqual(t, "the bytes without memory", c.fromReplicas(t, func() { b.wantContent("k", content) }), 0)
	claim.Release()
	files, leave := c.files(t, "large")
	defer leave()
	sparse, err := files.Make(fs.Root, "sparse", fs.Make{Mode: 0o100644})
	noError(t, err)
	noError(t, files.Write(t.Context(), sparse.Ino, []byte(content[:2<<20]), 0, false))
	noError(t, files.Write(t.Context(), sparse.Ino, []byte("end"), 5<<20, false))
	noError(t, files.Fsync(t.Context(), sparse.Ino))
	wantEqual(t, "the bytes before a hole", c.fromReplicas(t, func() { b.wantContent("sparse", content[:2<<20]+string(make([]byte, 3<<20))+"end") }), 2<<20)

	// The object is larger than the sockets' buffers, so the gateway still needs pieces after each change.
	across := func(change func()) (string, error) {
		fresh := &http.Transport{DialContext: virtualtest.DialContext, DisableKeepAlives: true} // The buffer of a used connection may have grown.
		resp, err := fresh.RoundTrip(b.sign(b.request("GET", "k", "")))
		noError(t, err)
		defer resp.Body.Close()
		clienttest.Eventually(t, "the gateway waits for its client", func() bool { // So the next piece is located after the whole change.
			return c.fromReplicas(t, func() { time.Sleep(100 * time.Millisecond) }) == 0
		})
		change()
		got, err := io.ReadAll(resp.Body)
		return string(got), err
	}
	second := randomText(len(content))
	if got, err := across(func() { b.want(200, "PUT", "k", second) }); err != nil || got != content {
		t.Errorf("a read across a replacement has %d bytes that are not the old content: %v", len(got), err)
	}
	got, err := across(func() {
		a, err := files.Lookup(fs.Root, "k")
		noError(t, err)
		noError(t, files.Write(t.Context(), a.Ino, []byte("changed"), 24<<20, false))
		noError(t, files.Fsync(t.Context(), a.Ino))
	})
	if err == nil || got != second[:len(got)] {
		t.Errorf("a read across a mount's write ends after %d bytes with %v", len(got), err)
	}
}

func TestReadsAtAServerWithoutAReplica(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testReadsAtAServerWithoutAReplica)
}

func testReadsAtAServerWithoutAReplica(t *testing.T) {
	c := startCluster(t)
	c.primary = servertest.Join(t, c.primary, "--s3", "127.0.0.1:0", "--redis", "none")
	b, content := c.bucket(t, "elsewhere"), randomText(2<<20+1)
	rec, err := c.primary.Env().Catalog.MediumByName(t.Context(), "elsewhere")
	noError(t, err)
	check := func(key, content string, want int) {
		if rec.Encrypted() {
			want = 0
		}
		wantEqual(t, "the bytes from replicas", c.fromReplicas(t, func() { b.wantContent(key, content) }), want)
	}
	b.want(200, "PUT", "k", content[:locate.MinBytes-1])
	check("k", content[:locate.MinBytes-1], 0)
	for _, size := range []int{locate.MinBytes, 1 << 20, len(content)} {
		b.want(200, "PUT", "k", content[:size])
		check("k", content[:size], size)
	}

	// The gateway returns to the replicas after a hole.
	files, leave := c.files(t, "elsewhere")
	defer leave()
	sparse, err := files.Make(fs.Root, "sparse", fs.Make{Mode: 0o100644})
	noError(t, err)
	noError(t, files.Write(t.Context(), sparse.Ino, []byte(content[:1<<20]), 0, false))
	noError(t, files.Write(t.Context(), sparse.Ino, []byte(content), 5<<20, false))
	noError(t, files.Fsync(t.Context(), sparse.Ino))
	check("sparse", content[:1<<20]+string(make([]byte, 4<<20))+content, 1<<20+len(content))
}
