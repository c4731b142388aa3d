package s3

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/locate"
)

// These headers are protocol between servers. They are removed from the requests of clients.
const (
	// headerBucket has the bucket that the host name stands for. Without it the path begins with the bucket.
	headerBucket = "Atoll-S3-Bucket"
	// headerScheme has the scheme of the client's URL.
	headerScheme = "Atoll-S3-Scheme"
	// headerKey stands in for a signature when a server reads the source of a copy for that access key.
	headerKey = "Atoll-S3-Key"
	// headerLabel has the source's label in the answer to such a read, in base64.
	headerLabel = "Atoll-S3-Label"
	// headerLocate offers to take locations in place of data, and headerLength has the content's length in such an answer.
	headerLocate, headerLength = "Atoll-S3-Locate", "Atoll-S3-Length"
)

var errNotPrimary = fmt.Errorf("the bucket has another primary: %w", atoll.ErrUnavailable)

// forward has the primary answer the request. All that the signature covers stays as it is.
func (q *request) forward() error {
	if q.peer {
		return errNotPrimary
	}
	if q.r.ContentLength < 0 { // The body may be empty, and then the primary acts without asking for it.
		if err := q.body.readAhead(); err != nil {
			return err
		}
	}
	err := q.askPrimary(q.r.Method == http.MethodGet && q.body.complete && q.handle.Replicas != nil)
	if err == errNotFetched && q.body.rewind() {
		return q.askPrimary(false)
	}
	return err
}

// askPrimary sends the request once, and relays the answer.
func (q *request) askPrimary(takeLocations bool) error {
	var connected atomic.Bool
	ctx := httptrace.WithClientTrace(q.ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	out, err := http.NewRequestWithContext(ctx, q.r.Method, "", q.body.open())
	if err != nil {
		return err
	}
	out.URL = &url.URL{Path: q.r.URL.Path, RawPath: q.r.URL.RawPath, RawQuery: q.r.URL.RawQuery}
	out.Host, out.Header, out.ContentLength = q.r.Host, q.r.Header.Clone(), q.r.ContentLength
	out.Header.Set(headerClient, q.r.RemoteAddr)
	if q.virtualHost {
		out.Header.Set(headerBucket, q.bucketName)
	}
	out.Header.Set(headerScheme, q.scheme())
	if takeLocations {
		out.Header.Set(headerLocate, locate.ALPN)
	}
	if q.body.complete {
		out.ContentLength = int64(len(q.body.head))
	} else {
		out.Header.Set("Expect", "100-continue") // The body stays unread, and the request can be retried, until a primary accepts it.
	}
	resp, err := q.handle.Primary.RoundTrip(out)
	if err != nil {
		mayHaveBody := func() bool { return q.body.passedOn() || q.form != nil && !q.body.rewind() }
		q.committed = q.op.writes && connected.Load() && mayHaveBody()
		return fmt.Errorf("forward to the bucket's primary: %v: %w", err, atoll.ErrUnreachable)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusMisdirectedRequest {
		return errNotPrimary
	}
	if takeLocations && resp.Header.Get(headerLocate) != "" {
		return q.relayLocated(resp)
	}
	q.beginAs(resp)
	return q.relay(resp)
}

// beginAs begins the answer as the primary has.
func (q *request) beginAs(resp *http.Response) {
	for _, name := range []string{"Connection", headerLocate, headerLength} {
		resp.Header.Del(name)
	}
	maps.Copy(q.w.Header(), resp.Header)
	q.begin(resp.StatusCode)
}

// lostPrimary describes a failure after the primary has begun to answer.
func (q *request) lostPrimary(err error) error {
	return fmt.Errorf("read from the bucket's primary: %v: %w", err, cmp.Or(q.ctx.Err(), atoll.ErrUnreachable))
}

// relay copies the body of the primary's answer. One of unknown length is kept alive by white space, which must not wait here.
func (q *request) relay(resp *http.Response) error {
	if resp.Body == http.NoBody {
		return nil
	}
	buf, release := q.buffer(min(resp.ContentLength, largeBuffer/4))
	defer release()
	for {
		n, err := resp.Body.Read(buf)
		failed := q.write(buf[:n])
		if failed == nil && resp.ContentLength < 0 {
			failed = http.NewResponseController(q.w).Flush()
		}
		if failed != nil || err == io.EOF {
			return failed
		}
		if err != nil {
			return q.lostPrimary(err)
		}
	}
}
