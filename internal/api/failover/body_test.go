package failover

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// lateConn returns late from its writes, as if the goroutine had lost its processor.
type lateConn struct{ net.Conn }

func (c lateConn) Write(p []byte) (int, error) {
	defer time.Sleep(100 * time.Millisecond)
	return c.Conn.Write(p)
}

// A server that refuses a request by its header leaves that try running beside the retry.
func TestRetryGetsTheWholeBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMock(t)
		m.state.Store("a", "refusingEarly")
		dial := m.direct[""].DialContext
		m.direct[""].DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := dial(ctx, network, addr)
			return lateConn{c}, err
		}
		source := strings.NewReader("done")
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://a:1/write", nil)
		req.Header.Set("Authorization", "Bearer secret")
		req.Body, req.ContentLength = struct{ io.ReadCloser }{io.NopCloser(source)}, source.Size()
		req.GetBody = func() (io.ReadCloser, error) { // Connect also rewinds one reader.
			source.Reset("done")
			return req.Body, nil
		}
		resp, err := m.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if got, _ := io.ReadAll(resp.Body); string(got) != "done at b" {
			t.Errorf("the answer is %q", got)
		}
	})
}
