package failover

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxAddresses bounds a list of addresses, and separately those that are learned.
const maxAddresses = 64

// Address is where a server's API listens.
type Address struct {
	// URL is the start of the server's URLs, without a trailing slash.
	URL string `json:"url"`
	// Socket is the path of a Unix socket, or empty for TCP.
	Socket string `json:"socket,omitempty"`
}

// Parse reads "unix:/path", an http(s) URL, or "host:port", which means https if useTLS is set.
func Parse(text string, useTLS bool) (Address, error) {
	if path, ok := strings.CutPrefix(text, "unix:"); ok && path != "" {
		return Address{URL: "http://atoll", Socket: path}, nil
	}
	if strings.HasPrefix(text, "http://") || strings.HasPrefix(text, "https://") {
		if end := strings.IndexAny(text, "?#"); end >= 0 { // The URL of a page of the console has these.
			text = text[:end]
		}
		return Address{URL: strings.TrimRight(text, "/")}, nil
	}
	if _, _, err := net.SplitHostPort(text); err != nil || text == "unix:" {
		return Address{}, fmt.Errorf("server address %q: want unix:/path, host:port or https://host:port: %w", text, atoll.ErrInvalid)
	}
	if useTLS {
		return Address{URL: "https://" + text}, nil
	}
	return Address{URL: "http://" + text}, nil
}

// IsList reports whether text names several addresses. A comma in a socket's path does not make it a list.
func IsList(text string) bool {
	_, rest, found := strings.Cut(text, ",")
	return found && (!strings.HasPrefix(text, "unix:") || strings.Contains(rest, ":"))
}

// ParseList reads one address, or several with commas between them. In a list, addresses beyond loopback use TLS.
func ParseList(text string, useTLS bool) ([]Address, error) {
	if !IsList(text) {
		a, err := Parse(text, useTLS)
		return []Address{a}, err
	}
	if strings.Count(text, ",") >= maxAddresses {
		return nil, fmt.Errorf("server addresses: want at most %d: %w", maxAddresses, atoll.ErrInvalid)
	}
	var list []Address
	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		a, err := Parse(item, useTLS)
		if err == nil && !a.Local() {
			a, err = Parse(item, true)
		}
		switch {
		case err != nil:
			return nil, err
		case !a.Local() && (!a.usesTLS() || a.Host() == ""):
			return nil, fmt.Errorf("server address %q: want https://host:port beyond loopback: %w", item, atoll.ErrInvalid)
		case !slices.Contains(list, a):
			list = append(list, a)
		}
	}
	return list, nil
}

// String returns the address in a form that Parse reads.
func (a Address) String() string {
	if a.Socket != "" {
		return "unix:" + a.Socket
	}
	return a.URL
}

// Host returns the host's name or IP address, or "" for a socket.
func (a Address) Host() string {
	if a.Socket != "" {
		return ""
	}
	return a.parsed().Hostname()
}

// Local reports whether the address is a socket or on loopback.
func (a Address) Local() bool {
	return a.Socket != "" || atoll.Loopback(a.Host())
}

func (a Address) usesTLS() bool { return strings.HasPrefix(a.URL, "https://") }

// parsed returns an empty URL for a malformed address, whose requests report the cause.
func (a Address) parsed() *url.URL {
	u, err := url.Parse(a.URL)
	if err != nil {
		return &url.URL{}
	}
	return u
}

// Direct returns a transport without failover. It connects to a Unix socket, or by TCP if socket is empty.
func Direct(socket string, conf *tls.Config) *http.Transport {
	dialer := &net.Dialer{Timeout: 5 * time.Second}
	t := &http.Transport{TLSClientConfig: conf, MaxIdleConnsPerHost: 16, IdleConnTimeout: 30 * time.Second, DialContext: dialer.DialContext}
	if socket != "" {
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", socket)
		}
	}
	return t
}

// usable returns those of a cluster's "host:port" addresses that a client can use, which has reached that cluster at
// origin. Loopback addresses count only if origin is one of them, and others only if the client uses TLS.
func usable(origin Address, reported []string, hasCA bool) []Address {
	var list []Address
	sameMachine := false
	for _, text := range reported {
		a, err := Parse(text, true)
		if err != nil || a.parsed().Host != text || a.Host() == "" || net.ParseIP(a.Host()).IsUnspecified() {
			continue
		}
		if a.Local() && !origin.usesTLS() {
			a.URL = "http://" + text
		}
		isOrigin := a.Local() && origin.Local() && a.parsed().Port() == origin.parsed().Port()
		sameMachine = sameMachine || isOrigin
		list = append(list, a)
	}
	return slices.DeleteFunc(list, func(a Address) bool {
		if a.Local() {
			return !sameMachine
		}
		return !hasCA && !origin.usesTLS()
	})
}
