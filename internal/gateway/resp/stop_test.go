package resp_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A server that stops answers a pop that is on its way to the disk, and takes nothing for a
// client that still waits: as the primary, and as the server that forwards to it.
func TestStopLosesNoElement(t *testing.T) {
	for _, role := range []string{"primary", "forwarder"} {
		t.Run(role, func(t *testing.T) {
			web := httptest.NewTLSServer(nil) // The test server supplies a certificate.
			web.Close()
			members, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: web.TLS.Certificates, SessionTicketsDisabled: true})
			if err != nil {
				t.Fatal(err)
			}
			primary := startScarceOn(t, mediumtest.NewCluster(t, 3), members)
			there := &resp.Elsewhere{Server: "primary", Connect: func(ctx context.Context) (net.Conn, error) {
				return (&tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}).DialContext(ctx, "tcp", members.Addr().String())
			}}
			addr, forwarder := start(t, resp.Options{Open: func(context.Context, string, string, bool) (resp.Database, error) {
				return resp.Database{}, there
			}})
			server := forwarder.server
			if role == "primary" {
				addr, server = primary.addr, primary.server
			}
			server.StopPatiently()

			pusher, observer := dial(t, primary.addr), dial(t, primary.addr)
			pusher.want("+OK", "SET", "k", "0")
			served, waiting := dial(t, addr), dial(t, addr)
			served.send("BLPOP", "jobs", "0")
			waiting.send("BLPOP", "other", "0")
			awaitCondition(t, "both to wait", func() bool { return strings.Count(observer.do("CLIENT", "LIST"), "flags=b") == 2 })
			written, resume := make(chan struct{}), make(chan struct{})
			release := sync.OnceFunc(func() { close(resume) })
			defer release()
			pause := func() { close(written); <-resume }
			primary.pause.Store(&pause)
			element := strings.Repeat("x", 6<<20) // This is more than a socket takes in one write.
			pusher.send("RPUSH", "jobs", element)
			<-written
			awaitCondition(t, "the pop", func() bool { return strings.Count(observer.do("CLIENT", "LIST"), "flags=b") == 1 })

			closed := make(chan error, 1)
			go func() { closed <- server.Close() }()
			if rest, err := io.ReadAll(waiting); len(rest) > 0 || err != nil {
				t.Errorf("the client that still waited got %q, %v", rest, err)
			}
			release()
			if got := served.reply(false); got != "[jobs "+element+"]" {
				t.Errorf("the client that was served got %.50s", got)
			}
			pusher.wantNext(":1")
			if err := <-closed; err != nil {
				t.Error(err)
			}
		})
	}
}

// A server that forwards closes its side when it stops. The primary then ends a wait, and
// still answers what came before it.
func TestHalfCloseKeepsEarlierReplies(t *testing.T) {
	s := startScarce(t)
	popper, observer := dial(t, s.addr), dial(t, s.addr)
	popper.want(":1", "RPUSH", "jobs", "one")
	written, resume := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(resume) })
	defer release()
	pause := func() { close(written); <-resume }
	s.pause.Store(&pause)
	if _, err := io.WriteString(popper, encode("LPOP", "jobs")+encode("BLPOP", "other", "0")); err != nil {
		t.Fatal(err)
	}
	<-written
	waits := func() bool { return strings.Contains(observer.do("CLIENT", "LIST"), "flags=b") }
	awaitCondition(t, "the wait", waits)
	if err := popper.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	awaitCondition(t, "its end", func() bool { return !waits() })
	release()
	popper.wantNext("one")
}
