package objstore

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxListingBytes bounds one page of a listing, which has at most 1,000 entries.
const maxListingBytes = 8 << 20

// maxErrorBytes bounds the body of an error.
const maxErrorBytes = 64 << 10

var errStalled = errors.New("the store has stopped responding")

// transport limits the rate of requests' and responses' bodies, and ends those that stall.
type transport struct {
	base    *http.Transport
	limit   *limiter
	timeout time.Duration

	storeTime       atomic.Int64 // storeTime is the date of the last listing, in Unix seconds.
	sawDeleteMarker atomic.Bool
}

func newTransport(c Config) (*transport, error) {
	base := &http.Transport{
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout: c.Timeout,
		MaxIdleConnsPerHost: 32,
		IdleConnTimeout:     15 * time.Second,
		DisableCompression:  true,
	}
	if len(c.CA) > 0 {
		base.TLSClientConfig.RootCAs = x509.NewCertPool()
		if !base.TLSClientConfig.RootCAs.AppendCertsFromPEM(c.CA) {
			return nil, fmt.Errorf("the store's CA has no certificate in PEM: %w", atoll.ErrInvalid)
		}
	}
	if c.Proxy != "" {
		proxy, err := url.Parse(c.Proxy)
		isHTTP := err == nil && (proxy.Scheme == "http" || proxy.Scheme == "https")
		if !isHTTP || proxy.Host == "" {
			return nil, fmt.Errorf("the address of a proxy is http://HOST:PORT or https://HOST:PORT: %w", atoll.ErrInvalid)
		}
		base.Proxy = http.ProxyURL(proxy)
	}
	return &transport{base: base, limit: &limiter{rate: c.Rate}, timeout: c.Timeout}, nil
}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	watchdog := time.AfterFunc(t.timeout, func() { cancel(errStalled) })
	finish := func() {
		watchdog.Stop()
		cancel(nil)
	}
	req = req.WithContext(ctx)
	if req.Body != nil {
		req.Body = &watchedBody{ctx: ctx, body: req.Body, transport: t, watchdog: watchdog, finish: func() {}}
	}
	resp, err := t.base.RoundTrip(req)
	if err != nil {
		if context.Cause(ctx) == errStalled {
			err = errStalled
		}
		finish()
		return nil, err
	}
	resp.Body = &watchedBody{ctx: ctx, body: resp.Body, transport: t, watchdog: watchdog, finish: finish}
	if resp.StatusCode == http.StatusOK && req.Method == http.MethodDelete && resp.ContentLength != 0 {
		_ = resp.Body.Close()
		return nil, errors.New("the answer is not from an S3 server") // minio-go takes a web page for success.
	}
	if resp.StatusCode == http.StatusNotFound && req.Method != http.MethodHead {
		if err := checkNotFound(resp); err != nil {
			return nil, err
		}
	}
	if req.Method == http.MethodDelete && resp.Header.Get("X-Amz-Delete-Marker") == "true" {
		t.sawDeleteMarker.Store(true)
	}
	if query := req.URL.Query(); resp.StatusCode == http.StatusOK && (query.Has("list-type") || query.Has("versions")) {
		if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
			t.storeTime.Store(date.Unix())
		}
		if err := checkListing(resp, query.Has("versions")); err != nil {
			return nil, err
		}
	}
	return resp, nil
}

// checkNotFound refuses a 404 that is not S3's, such as that of a gateway without its routes.
// minio-go takes any for a missing object.
func checkNotFound(resp *http.Response) error {
	page, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	_ = resp.Body.Close()
	if err != nil {
		return err
	}
	var answer minio.ErrorResponse
	if xml.Unmarshal(page, &answer) != nil || answer.Code == "" {
		return errors.New("the answer is a 404 that is not from an S3 server")
	}
	resp.Body = io.NopCloser(bytes.NewReader(page))
	return nil
}

// checkListing refuses an answer that is no listing. minio-go takes any XML, such as a gateway's
// error page, for an empty one, and what is not listed may be taken for unused.
func checkListing(resp *http.Response, versions bool) error {
	page, err := io.ReadAll(io.LimitReader(resp.Body, maxListingBytes))
	_ = resp.Body.Close()
	if err != nil {
		return err
	}
	has := func(text string) bool { return bytes.Contains(page, []byte(text)) }
	if named := has("ListBucketResult") || has("ListObjectsV2") || has("ListVersionsResult"); !named || !has("IsTruncated>") {
		return errors.New("the answer is not an S3 listing")
	}
	if versions {
		if page, err = standardVersionListing(page); err != nil {
			return err
		}
	}
	resp.Body = io.NopCloser(bytes.NewReader(page))
	return nil
}

// watchedBody paces a body, and restarts the watchdog whenever it moves.
type watchedBody struct {
	ctx       context.Context
	body      io.ReadCloser
	transport *transport
	watchdog  *time.Timer
	finish    func()
}

func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p[:b.transport.limit.piece(len(p))])
	if n > 0 {
		b.watchdog.Stop()
		if err := b.transport.limit.wait(b.ctx, n); err != nil {
			return n, context.Cause(b.ctx)
		}
		b.watchdog.Reset(b.transport.timeout)
	}
	if err != nil && context.Cause(b.ctx) == errStalled {
		err = errStalled
	}
	return n, err
}

func (b *watchedBody) Close() error {
	defer b.finish()
	return b.body.Close()
}
