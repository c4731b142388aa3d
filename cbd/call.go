package cbd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"path"
	"time"

	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/retry"
)

// question is the body of a call.
type question struct {
	Owner    string `json:"owner"`
	Password string `json:"password"`

	Path        string `json:"path,omitempty"`
	NewPath     string `json:"new_path,omitempty"`
	NewOwner    string `json:"new_owner,omitempty"`
	Length      uint64 `json:"length,omitempty"`
	Poolset     string `json:"poolset,omitempty"`
	StripeUnit  uint64 `json:"stripe_unit,omitempty"`
	StripeCount uint64 `json:"stripe_count,omitempty"`
	FileID      uint64 `json:"file_id,omitempty"`
	Session     string `json:"session,omitempty"`
	Precise     bool   `json:"precise,omitempty"`
	Discover    bool   `json:"discover,omitempty"`
}

// answer is the body of a call's answer.
type answer struct {
	Code     int        `json:"code"`
	Message  string     `json:"message"`
	Session  string     `json:"session"`
	URLs     []string   `json:"urls"`
	Length   int64      `json:"length"`
	File     FileInfo   `json:"file"`
	Files    []FileInfo `json:"files"`
	Cluster  string     `json:"cluster"`
	Poolsets []string   `json:"poolsets"`
	Servers  []string   `json:"servers"`
}

// servers asks the servers of a cluster.
type servers struct {
	c         *conf
	base      string // base is the start of all URLs.
	transport *failover.Transport
	http      *http.Client
}

func newServers(c *conf) (*servers, error) {
	o := failover.Options{TLS: c.tls, Repeatable: func(r *http.Request) bool { return repeatable(path.Base(r.URL.Path)) }}
	for _, text := range c.servers {
		a, err := failover.Parse(text, c.tls != nil)
		if err != nil {
			return nil, err
		}
		o.Servers = append(o.Servers, a)
	}
	t := failover.New(o)
	return &servers{c: c, base: o.Servers[0].URL, transport: t, http: &http.Client{Transport: t}}, nil
}

func (s *servers) close() { s.http.CloseIdleConnections() }

// repeatable reports whether a call may be sent again when its answer was lost.
func repeatable(name string) bool {
	switch name {
	case "open", "close", "stat", "listdir", "extend", "changeowner", "clusterid", "poolsets":
		return true
	}
	return false
}

// call asks a server that can serve, and tries until the deadline. Its errors are failures.
func (s *servers) call(name string, q question) (answer, error) {
	return s.callContext(context.Background(), name, q)
}

func (s *servers) callContext(ctx context.Context, name string, q question) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, s.c.timeout)
	defer cancel()
	q.Discover = true
	body, err := json.Marshal(q)
	if err != nil {
		return answer{}, fail(ParamError, "%v", err)
	}
	for backoff := retry.NewBackoff(20*time.Millisecond, 500*time.Millisecond); ; {
		a, err := s.ask(ctx, name, body)
		var f *failure
		var dial *net.OpError
		switch {
		case err == nil, errors.As(err, &f):
			return a, err
		case ctx.Err() != nil:
			return a, fail(Failed, "no answer in time: %v", err)
		case !repeatable(name) && !errors.Is(err, failover.ErrNotSent) && !(errors.As(err, &dial) && dial.Op == "dial"):
			return a, fail(Failed, "the answer was lost: %v", err)
		}
		if backoff.Wait(ctx) != nil {
			return answer{}, fail(Failed, "no answer in time: %v", err)
		}
	}
}

// ask makes one attempt. A failure is an answer; other errors mean that there was
// none.
func (s *servers) ask(ctx context.Context, name string, body []byte) (a answer, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.base+"/curve/v1/"+name, bytes.NewReader(body))
	if err != nil {
		return a, fail(Failed, "%v", err)
	}
	req.Header.Set("Content-Type", "application/json")
	if s.c.token != "" {
		req.Header.Set("Authorization", "Bearer "+s.c.token)
	}
	resp, err := s.http.Do(req)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return a, err
	}
	origin := failover.Origin(resp.Header)
	if resp.StatusCode != http.StatusOK {
		code := Failed
		if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
			code = AuthFail
		}
		return a, fail(code, "%s answers %s: %.200s", origin, resp.Status, text)
	}
	if err := json.Unmarshal(text, &a); err != nil {
		return a, fail(Failed, "%s answers nonsense: %v", origin, err)
	}
	s.transport.Learn(origin, a.Cluster, a.Servers)
	if a.Code != 0 {
		return a, &failure{-a.Code, a.Message}
	}
	return a, nil
}
