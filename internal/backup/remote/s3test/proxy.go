package s3test

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

// Fault is what a Proxy does to one request.
type Fault int

// These are the faults that a Proxy can inject.
const (
	None          Fault = iota
	Throttle            // Throttle answers 503 SlowDown.
	InternalError       // InternalError answers 500.
	DropRequest         // DropRequest closes the connection, and the server gets nothing.
	DropResponse        // DropResponse closes the connection after the server has done the request.
	CutResponse         // CutResponse sends half of the response's body.
	FlipRequest         // FlipRequest changes a bit of the request's body.
	WebPage             // WebPage answers 200 with HTML, as a misconfigured gateway does.
	FlipResponse        // FlipResponse changes a bit of an object that is read.
	Stall               // Stall answers nothing until the client gives up.
	Deny                // Deny answers 403, and repeats the access key.
)

// Proxy passes requests on to a Server, with faults.
type Proxy struct {
	// Endpoint is http://127.0.0.1:PORT.
	Endpoint string
	// Requests counts requests, Injected those with a fault, and Uploaded and Downloaded the bytes
	// of the bodies that the server received and sent.
	Requests, Injected, Uploaded, Downloaded atomic.Int64

	server     *Server
	transport  *http.Transport
	faults     atomic.Pointer[func(*http.Request) Fault]
	pageSize   atomic.Int64
	objectLock atomic.Bool
	token      atomic.Pointer[string]
	archive    sync.Map // archive maps the key of each archived object to whether it is retrieved.
}

// NewProxy runs a proxy until the test ends.
func NewProxy(t testing.TB, s *Server) *Proxy {
	p := &Proxy{server: s, transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 32}}
	front := httptest.NewServer(p)
	t.Cleanup(func() {
		front.CloseClientConnections()
		front.Close()
		p.transport.CloseIdleConnections()
	})
	p.Endpoint = front.URL
	return p
}

// Address returns the address of a new, empty store behind the proxy.
func (p *Proxy) Address(t testing.TB) string {
	return p.Endpoint + strings.TrimPrefix(p.server.Address(t), p.server.Endpoint)
}

// Config returns the configuration of a new, empty store behind the proxy.
func (p *Proxy) Config(t testing.TB) objstore.Config {
	c := p.server.Config(t)
	c.Address = p.Address(t)
	return c
}

// SetFaults sets the function that picks the fault of each request; nil is none. It is called
// concurrently, and may block.
func (p *Proxy) SetFaults(pick func(*http.Request) Fault) { p.faults.Store(&pick) }

// SetPageSize makes the server list at most n objects at a time; 0 is its default.
func (p *Proxy) SetPageSize(n int) { p.pageSize.Store(int64(n)) }

// Flaky gives one request in three a fault that a retry cures, but the same request no more than
// three times in a row, so that no test fails by bad luck.
func Flaky(seed uint64) func(*http.Request) Fault {
	var mu sync.Mutex
	random, streak := rand.New(rand.NewPCG(seed, 0)), map[string]int{}
	return func(r *http.Request) Fault {
		mu.Lock()
		defer mu.Unlock()
		key := r.Method + r.URL.String() + r.Header.Get("Range")
		if streak[key] == 3 || random.IntN(3) > 0 {
			delete(streak, key)
			return None
		}
		streak[key]++
		return Throttle + Fault(random.IntN(int(WebPage)))
	}
}

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	p.Requests.Add(1)
	fault := None
	if pick := p.faults.Load(); pick != nil && *pick != nil {
		fault = (*pick)(r)
	}
	if fault != None {
		p.Injected.Add(1)
	}
	if answerAlone(w, r, fault, p.server.AccessKey) || p.refuseAsAmazon(w, r) {
		return
	}
	if fault == FlipRequest && len(body) > 0 {
		body[len(body)/2] ^= 1
	}
	resp, body, err := p.forward(r, body)
	if err != nil || fault == DropResponse {
		panic(http.ErrAbortHandler)
	}
	if fault == FlipResponse && len(body) > 0 && resp.StatusCode < 300 && r.URL.RawQuery == "" {
		body[len(body)/2] ^= 1
	}
	if r.URL.Query().Has("list-type") {
		body = p.withStorageClasses(body)
		resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
	}
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	if fault == CutResponse && len(body) > 0 {
		_, _ = w.Write(body[:len(body)/2])
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}
	_, _ = w.Write(body) // The client may have gone.
}

// answerAlone handles the faults in which the server has no part.
func answerAlone(w http.ResponseWriter, r *http.Request, fault Fault, accessKey string) bool {
	switch fault {
	case Throttle:
		refuse(w, http.StatusServiceUnavailable, "SlowDown", "too many requests")
	case InternalError:
		refuse(w, http.StatusInternalServerError, "InternalError", "injected")
	case Deny:
		refuse(w, http.StatusForbidden, "AccessDenied", "not for "+accessKey)
	case WebPage:
		fmt.Fprint(w, "<html><body>It works</body></html>")
	case Stall:
		<-r.Context().Done()
		panic(http.ErrAbortHandler)
	case DropRequest:
		panic(http.ErrAbortHandler)
	default:
		return false
	}
	return true
}

func (p *Proxy) forward(r *http.Request, body []byte) (*http.Response, []byte, error) {
	out, err := http.NewRequest(r.Method, p.server.Endpoint+r.URL.RequestURI(), bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	out.Host, out.Header = r.Host, r.Header.Clone() // The signature covers the host and the headers.
	if query, n := out.URL.Query(), p.pageSize.Load(); n > 0 && query.Has("list-type") {
		query.Set("max-keys", strconv.FormatInt(n, 10))
		out.URL.RawQuery = query.Encode()
	}
	if out.URL.RawQuery != r.URL.RawQuery || p.token.Load() != nil {
		out.Header.Del(tokenHeader) // The server has not issued the token.
		out.Header.Del("Authorization")
		out = signer.SignV4(*out, p.server.AccessKey, p.server.SecretKey, "", p.server.Region)
	}
	p.Uploaded.Add(int64(len(body)))
	resp, err := p.transport.RoundTrip(out)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	p.Downloaded.Add(int64(len(body)))
	return resp, body, err
}

func refuse(w http.ResponseWriter, status int, code, message string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", code, message)
}
