package signon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	requestTime    = 10 * time.Second
	maxAnswerBytes = 1 << 20
	maxHeaderBytes = 64 << 10
)

// transport sends requests to the provider. It refuses plain HTTP unless the issuer has that, and bounds the answers.
type transport struct {
	next  http.RoundTripper
	plain bool         // The issuer is plain HTTP on loopback. Another must not direct requests to this machine's ports.
	date  atomic.Int64 // The provider's clock showed this Unix time in its last answer, or it is 0.
}

// newTransport returns a transport whose connections all end with ctx.
func newTransport(ctx context.Context, network host.Net, p *catalog.Provider) *transport {
	next := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, MaxResponseHeaderBytes: maxHeaderBytes, TLSHandshakeTimeout: requestTime,
		DialContext: func(_ context.Context, _, addr string) (net.Conn, error) {
			dial, cancel := context.WithTimeout(ctx, requestTime)
			defer cancel()
			conn, err := network.Dial(dial, addr)
			if err == nil {
				context.AfterFunc(ctx, func() { _ = conn.Close() }) // It may be closed already.
			}
			return conn, err
		},
	}
	if p.CA != "" {
		next.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		next.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(p.CA))
	}
	return &transport{next: next, plain: strings.HasPrefix(strings.ToLower(p.Issuer), "http:")}
}

// RoundTrip implements http.RoundTripper. It turns redirects and failed GETs into errors, because the libraries
// would follow the former with the client secret, and quote whole pages for the latter.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if !isSecure(r.URL) || r.URL.Scheme == "http" && !t.plain {
		return nil, fmt.Errorf("%s is not https", r.URL.Scheme)
	}
	resp, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		t.date.Store(date.Unix())
	}
	if resp.StatusCode/100 == 3 || r.Method == http.MethodGet && resp.StatusCode != http.StatusOK {
		_ = resp.Body.Close() // The status is the error.
		return nil, fmt.Errorf("status %d", resp.StatusCode)
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxAnswerBytes)
	return resp, nil
}
