package http

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	nethttp "net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// Without spare memory a stream takes a small buffer; a piece waits, and is refused in the end.
func TestBuffersKeepToBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		share := budget.NewShare(budget.HTTP, 2*readAhead)
		begin := func() *request {
			claim := share.Claim()
			return &request{ctx: t.Context(), claim: &claim}
		}
		if a, b := len(begin().streamBuffer(readAhead)), len(begin().streamBuffer(readAhead)); a != readAhead || b != uncountedBytes {
			t.Errorf("buffers of %d and %d bytes", a, b)
		}
		first := begin()
		_, err := first.buffer(files.PieceBytes)
		no(t, err)
		if _, err := begin().buffer(files.PieceBytes); !errors.Is(err, atoll.ErrUnavailable) {
			t.Errorf("a second piece beyond the limit: %v", err)
		}
		first.claim.Release()
		_, err = begin().buffer(files.PieceBytes)
		no(t, err)
	})
}

// pipeWriter answers into a connection.
type pipeWriter struct {
	nethttp.ResponseWriter
	net.Conn
}

func (w pipeWriter) Write(p []byte) (int, error) { return w.Conn.Write(p) }

func TestStalledReaderIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		share := budget.NewShare(budget.HTTP, readAhead)
		conn, client := net.Pipe()
		defer client.Close()
		held, wanted := share.Claim(), share.Claim()
		q := &request{ctx: t.Context(), claim: &held, w: pipeWriter{Conn: conn}}
		buf, err := q.buffer(files.PieceBytes)
		no(t, err)
		go func() {
			_ = q.sendBuffer(buf)
			held.Release()
		}()
		if time.Sleep(2 * budget.StallTime); share.Used() == 0 {
			t.Error("given up while nobody waits")
		}
		no(t, wanted.Wait(t.Context(), files.PieceBytes))
	})
}

func TestSumsNeedNoMemory(t *testing.T) {
	b := &shelf{}
	serveShelf(t, b)
	g := New(b, slog.New(slog.DiscardHandler))
	all, over := g.memory.Claim(), g.memory.Claim()
	all.Set(g.memory.Limit())
	over.Set(1)
	call := func(method, query string, body []byte) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		conn, _ := net.Pipe() // The pipe only receives the deadlines.
		r := httptest.NewRequestWithContext(api.WithCaller(t.Context(), api.Caller{Root: true}), method, files.Prefix+"now:/f"+query, bytes.NewReader(body))
		g.ServeHTTP(struct {
			nethttp.ResponseWriter
			deadlines
		}{w, conn}, r)
		return w
	}
	data := bytes.Repeat([]byte("abc"), files.PieceBytes/2)
	if w := call("PUT", "", data); w.Code >= 300 {
		t.Fatal(w.Body)
	}
	var got []uint32
	w := call("GET", "?sums", nil)
	want := []uint32{files.Sum(data[:files.PieceBytes]), files.Sum(data[files.PieceBytes:])}
	if json.Unmarshal(w.Body.Bytes(), &got) != nil || !slices.Equal(got, want) {
		t.Errorf("%s, want %v", w.Body, want)
	}
}

type deadlines interface {
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}
