package mirror_test

import (
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A faulty link breaks a connection after shortBytes, which is less than a batch of pages, or after longBytes.
const shortBytes, longBytes = 2 * chunk, 6 * chunk

// link forwards connections to a server and counts what that sends.
type link struct {
	addr   string
	sent   atomic.Int64
	faulty atomic.Bool
	long   atomic.Int64 // So many more connections may pass shortBytes.
}

func newLink(t *testing.T, to string) *link {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	clienttest.NoError(t, err)
	l := &link{addr: listener.Addr().String()}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go l.forward(client, to)
		}
	}()
	return l
}

func (l *link) forward(client net.Conn, to string) {
	defer client.Close()
	server, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	})
	buf := make([]byte, 32<<10)
	for sent := 0; err == nil; {
		var n int
		n, err = server.Read(buf)
		passesShort := sent < shortBytes && sent+n >= shortBytes
		if sent += n; l.faulty.Load() && (sent > longBytes || passesShort && l.long.Add(-1) < 0) {
			break
		}
		l.sent.Add(int64(n))
		_, _ = client.Write(buf[:n]) // If the client is gone, the server's connection is closed too.
	}
	_ = client.(*net.TCPConn).CloseWrite() // A reset could discard what the client has not read yet.
	wg.Wait()
}

// Transfers of versions resume, and one that fails holds up neither the snapshots nor a promotion.
func TestVersionsInterrupted(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	east, west := newSite(t), newSite(t)
	toEast := newLink(t, east.APIAddr())
	west.addRemote(east, toEast.addr)
	clienttest.CreateVolume(t, east, "disk", "")
	first, second := east.snapshot("", "aaaaaaaa"), east.snapshot("", "bbbbbbbb")
	east.snapshot("one", "cccccccc")
	east.write("dddddddd")
	hasPart := func() bool {
		return slices.ContainsFunc(west.versions("disk", true), func(v *atollv1.Version) bool { return !v.Deleting && v.Properties["atoll.mirror-target"] != "" })
	}

	t.Log("no connection lasts for a whole version or snapshot")
	toEast.faulty.Store(true)
	toEast.long.Store(100)
	west.follow("disk")
	clienttest.Eventually(t, "the first copy arrives", west.synced)
	west.has("dddddddd", "one=cccccccc")
	east.rename(first, "late")
	clienttest.Eventually(t, "an older version arrives", west.synced)
	west.has("dddddddd", "one=cccccccc late=aaaaaaaa")

	t.Log("half of a version arrives; that is reported, and snapshots and newer versions go on")
	toEast.long.Store(1)
	east.rename(second, "large")
	const lacks = `lacks 1 of the source's versions: version "large"`
	reported := func() bool { return west.reports(lacks) }
	clienttest.Eventually(t, "the version is reported", reported)
	east.snapshot("two", "e")
	east.demote()
	clienttest.Eventually(t, "the last snapshot arrives", func() bool { return reported() && west.read("disk") == "eddddddd" })
	west.has("eddddddd", "one=cccccccc late=aaaaaaaa two=eddddddd")
	if !hasPart() {
		t.Fatal("the part that has arrived is not kept")
	}

	t.Log("a promotion goes on without the version, says so, and discards the part")
	m, err := west.api.Mirrors.PromoteMirror(t.Context(), &atollv1.PromoteMirrorRequest{Name: "m"})
	if err != nil || !strings.Contains(m.Hint, "some versions of disk") {
		t.Fatalf("the promotion returns %v: %v", m, err)
	}
	west.has("eddddddd", "one=cccccccc late=aaaaaaaa two=eddddddd")
	if hasPart() {
		t.Errorf("a partial version is left: %v", west.versions("disk", true))
	}
	clienttest.CheckMedia(t, west, "disk")

	t.Log("the former source keeps the version that never arrived")
	east.addRemote(west, west.APIAddr())
	west.write("f")
	east.sync()
	east.has("fddddddd", "late=aaaaaaaa large=bbbbbbbb one=cccccccc two=eddddddd")
}
