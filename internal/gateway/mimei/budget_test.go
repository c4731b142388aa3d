package mimei

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// stalledBody delivers left bytes, counts them, and ends when end is closed.
type stalledBody struct {
	left int
	read *atomic.Int64
	end  chan struct{}
}

func (b *stalledBody) Read(p []byte) (int, error) {
	if b.left == 0 {
		<-b.end
		return 0, io.EOF
	}
	n := min(len(p), b.left, 32<<10)
	b.left -= n
	b.read.Add(int64(n))
	return n, nil
}

// Uploads wait for each other instead of piling up in memory, and small calls pass them.
func TestRequestsShareMemory(t *testing.T) {
	tiertest.Standard(t)
	const memory, uploads, size = 6 << 20, 20, 2 << 20
	for _, path := range []string{"/mimei/Nothing", "/webapi/"} {
		synctest.Test(t, func(t *testing.T) {
			s := Open(Options{Memory: budget.NewShare(budget.MiMei, memory), Log: slog.New(slog.DiscardHandler)})
			defer s.Close()
			post := func(body io.Reader) string {
				w := httptest.NewRecorder()
				s.Handler(false).ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, body))
				return w.Body.String()
			}
			var read atomic.Int64
			var wg sync.WaitGroup
			end := make(chan struct{})
			for range uploads {
				wg.Go(func() { post(&stalledBody{size, &read, end}) })
			}
			synctest.Wait()
			if n, limit := read.Load(), int64(memory/copies+size+uploads*unchargedBytes/2); n > limit {
				t.Errorf("%s: %d bytes of requests are in memory, want at most %d", path, n, limit)
			}
			if reply := post(strings.NewReader("")); strings.Contains(reply, "ErrUnavailable") {
				t.Errorf("%s: a small call: %s", path, reply)
			}
			close(end)
			wg.Wait()
			if n := read.Load(); n != uploads*size || s.memory.Used() != 0 {
				t.Errorf("%s: %d bytes were read, %d are still charged", path, n, s.memory.Used())
			}
		})
	}
}

// Uploads without a user's session cannot take the memory of those with one.
func TestAnonymousRequestsHaveTheirOwnShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users, anonymous := budget.NewShare(budget.MiMei, 8<<20), budget.NewShare(budget.MiMeiAnonymous, 8<<20)
		s := Open(Options{Backend: everybody{}, Memory: users, AnonymousMemory: anonymous, Log: slog.New(slog.DiscardHandler)})
		defer s.Close()
		user, _ := s.begin(&session{uid: "u"})
		guest, _ := s.begin(&session{guest: true})
		for sid, share := range map[string]*budget.Share{user.Sid: users, guest.Sid: anonymous, newID(): anonymous, "": anonymous} {
			end := make(chan struct{})
			body := io.MultiReader(strings.NewReader(`["`+sid+`","`), &stalledBody{1 << 20, new(atomic.Int64), end})
			go s.Handler(false).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/mimei/Nothing", body))
			if synctest.Wait(); share.Used() < 1<<20 || users.Used()+anonymous.Used() != share.Used() {
				t.Errorf("session %q: users hold %d bytes, anonymous clients %d", sid, users.Used(), anonymous.Used())
			}
			close(end)
			synctest.Wait()
		}
	})
}

// Results wait for memory, for a bounded time, and unsent replies hold back new requests.
func TestResultsShareMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &Service{memory: budget.NewShare(budget.MiMei, 1<<20)}
		read := func() (*charge, error) {
			c, err := b.admit(t.Context())
			if err == nil {
				_, err = resultBytes(withCharge(t.Context(), c), 2<<20)
			}
			return c, err
		}
		first, err := read()
		if err != nil {
			t.Fatalf("one result may exceed the budget: %v", err)
		}
		second, err := read()
		if !errors.Is(err, mimei.ErrUnavailable) {
			t.Errorf("a second result: %v", err)
		}
		second.release()
		reply := &charge{claim: b.memory.Claim()}
		reply.holdReply(2 << 20)
		if _, err := b.admit(t.Context()); !errors.Is(err, mimei.ErrUnavailable) {
			t.Errorf("a request while a reply exceeds the budget: %v", err)
		}
		reply.release()
		first.release()
		if _, err := read(); err != nil {
			t.Errorf("after the replies were sent: %v", err)
		}
	})
}

// A reply from a database is not built beyond the budget: the read starts over when there is memory.
func TestRepliesWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fields, size = 16, 64 << 10
		d, err := db.OpenMemory(db.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close(t.Context())
		share := budget.NewShare(budget.MiMei, 1<<20)
		full, over := share.Claim(), share.Claim()
		full.Set(1 << 20)
		over.Set(1)
		var built atomic.Int64
		read := func() error {
			c := &charge{claim: share.Claim()}
			defer c.release()
			return view(withCharge(t.Context(), c), d, func(d data) error {
				d.reply.drop = func() { built.Store(0) }
				for built.Store(0); built.Load() < fields; built.Add(1) {
					if err := d.reply.add(size); err != nil {
						return err
					}
				}
				return nil
			})
		}
		if err := read(); !errors.Is(err, mimei.ErrUnavailable) {
			t.Errorf("without memory: %v", err)
		}
		done := make(chan error)
		go func() { done <- read() }()
		synctest.Wait()
		if n := built.Load(); n > 0 {
			t.Errorf("%d values are kept without memory", n)
		}
		if err := d.View(t.Context(), func(*db.Tx) error { return nil }); err != nil {
			t.Errorf("another call meanwhile: %v", err)
		}
		over.Release()
		if err := <-done; err != nil || built.Load() != fields || share.Used() != full.Held() {
			t.Errorf("%d values were read, %d bytes are charged: %v", built.Load(), share.Used(), err)
		}
	})
}

// Uploads that had to wait go on side by side, as many as fit.
func TestWaitingUploadsGoOnTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{memory: budget.NewShare(budget.MiMei, 16<<20)}
		full, over := s.memory.Claim(), s.memory.Claim()
		full.Set(16 << 20)
		over.Set(1)
		var whole atomic.Int64
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				c, _ := s.admit(t.Context())
				for range 32 {
					if c.grow(t.Context(), copies*32<<10) != nil {
						return
					}
				}
				whole.Add(1)
			})
		}
		synctest.Wait()
		full.Release()
		over.Release()
		if wg.Wait(); whole.Load() < 4 {
			t.Errorf("%d uploads of 1 MiB were read whole, want 4 or more", whole.Load())
		}
	})
}

// pipeListener accepts connections in memory, so that the clock of a bubble can run.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return &net.UnixAddr{} }

// A client that pauses within a request, or takes no reply, is disconnected when others wait.
func TestStalledClientIsDisconnected(t *testing.T) {
	tiertest.Standard(t)
	large := strings.Repeat("x", 1<<20)
	socket := func(t *testing.T, c net.Conn) io.WriteCloser {
		d := websocket.Dialer{NetDialContext: func(context.Context, string, string) (net.Conn, error) { return c, nil }}
		ws, _, err := d.Dial("ws://localhost/mimei/ws", nil)
		if err != nil {
			t.Fatal(err)
		}
		w, _ := ws.NextWriter(websocket.TextMessage)
		return w
	}
	for name, stall := range map[string]func(*testing.T, net.Conn){
		"upload": func(_ *testing.T, c net.Conn) {
			io.WriteString(c, "POST /mimei/Nothing HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9999999\r\n\r\n"+large)
		},
		"message": func(t *testing.T, c net.Conn) { io.WriteString(socket(t, c), large) },
		"reply": func(t *testing.T, c net.Conn) {
			w := socket(t, c)
			io.WriteString(w, `{"call":"Nothing","id":"`+large+`"}`)
			w.Close()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := Open(Options{Memory: budget.NewShare(budget.MiMei, 1<<20), Log: slog.New(slog.DiscardHandler)})
			defer s.Close()
			l, web := make(pipeListener), &http.Server{Handler: s.Handler(false)}
			go web.Serve(l)
			defer web.Close()
			client, server := net.Pipe()
			defer time.Sleep(time.Second) // net/http lingers after an unread body.
			defer client.Close()
			l <- server
			stall(t, client)
			if time.Sleep(2 * budget.StallTime); s.memory.Used() == 0 {
				t.Errorf("%s: given up while nobody waits", name)
			}
			claim := s.memory.Claim()
			if err := claim.Wait(t.Context(), 2<<20); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
