package listen

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestPlainHTTPIsExplained(t *testing.T) {
	for transport, start := range map[Transport]string{HTTP: "{", S3: "<Error>"} {
		l := listener(t, transport, Policy{TLS: true}, 10)
		resp, err := (&http.Client{Timeout: patience}).Get("http://" + l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusBadRequest || !strings.HasPrefix(string(body), start) || !strings.Contains(string(body), "https://") {
			t.Errorf("%s %s, %v", resp.Status, body, err)
		}
	}
}
