package mimei

import (
	"crypto/tls"
	"errors"
	"strings"
	"testing"
)

// What is secret goes to other machines in clear only when that is asked for.
func TestDialInClear(t *testing.T) {
	for _, c := range []struct {
		address string
		conf    *tls.Config
		url     string // "": refused
	}{
		{"127.0.0.1:7400", nil, "ws://127.0.0.1:7400/mimei/ws"},
		{"http://localhost:7400", nil, "ws://localhost:7400/mimei/ws"},
		{"http://[::1]:7400", nil, "ws://[::1]:7400/mimei/ws"},
		{"https://host:7400", nil, "wss://host:7400/mimei/ws"},
		{"host:7400", &tls.Config{}, "wss://host:7400/mimei/ws"},
		{"clear:http://host:7400", nil, "ws://host:7400/mimei/ws"},
		{"http://host:7400", nil, ""},
		{"host:7400", nil, ""},
		{"192.0.2.1:7400", nil, ""},
		{"http://127.0.0.1.example.com:7400", nil, ""},
	} {
		have, err := Dial(c.address, c.conf)
		var e *Error
		switch {
		case c.url == "":
			if !errors.As(err, &e) || e.Code != ErrArg || !strings.Contains(e.Text, "clear:http://") {
				t.Errorf("%s: %v, %v", c.address, have, err)
			}
		case err != nil || have.url != c.url:
			t.Errorf("%s: %v, want %s, %v", c.address, have, c.url, err)
		}
	}
}
