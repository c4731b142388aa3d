package listen

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

type lineChannel chan string

func (c lineChannel) Write(p []byte) (int, error) {
	c <- string(p)
	return len(p), nil
}

func TestPanicOfHandlerIsLogged(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		lines := make(lineChannel, 8)
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("a bug") }))
		s.EnableHTTP2, s.Config.ErrorLog = http2, NewHTTPLog(slog.New(slog.NewTextHandler(lines, nil)))
		s.StartTLS()
		s.Config.ErrorLog.Print("http: TLS handshake error from a client")
		if _, err := s.Client().Get(s.URL); err == nil {
			t.Fatal("the request succeeds")
		}
		if line := <-lines; !strings.Contains(line, "level=ERROR") || !strings.Contains(line, "a bug") {
			t.Errorf("with HTTP/2: %v; logged %s", http2, line)
		}
		s.Close()
	}
}
