package failover

import (
	"errors"
	"io"
	"net/http"
	"sync"
)

var errTryEnded = errors.New("the request went to another server")

// bodyLoan lends a request's body to one try. Package http may go on reading a body after the server has
// answered, and Connect's GetBody rewinds the same reader. An earlier try could thus take bytes from its retry.
type bodyLoan struct {
	mu    sync.Mutex
	ended bool
}

// lendBody returns a copy of req whose bodies can be read only until end is called, if it can be retried.
func lendBody(req *http.Request) (_ *http.Request, end func()) {
	if req.GetBody == nil || req.Body == nil || req.Body == http.NoBody {
		return req, func() {}
	}
	loan, out, get := new(bodyLoan), req.WithContext(req.Context()), req.GetBody
	out.Body = lentBody{req.Body, loan}
	out.GetBody = func() (io.ReadCloser, error) {
		body, err := get()
		return lentBody{body, loan}, err
	}
	return out, func() {
		loan.mu.Lock()
		defer loan.mu.Unlock()
		loan.ended = true
	}
}

type lentBody struct {
	io.ReadCloser
	loan *bodyLoan
}

// Read implements io.Reader.
func (b lentBody) Read(p []byte) (int, error) {
	b.loan.mu.Lock()
	defer b.loan.mu.Unlock()
	if b.loan.ended {
		return 0, errTryEnded
	}
	return b.ReadCloser.Read(p)
}
