package gateways_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
)

// response is a reply over HTTP, read to its end.
type response struct {
	status int
	header http.Header
	body   string
}

// newRequest builds a request for the target's server, with the user's password if there is one. header alternates
// names and values.
func (at target) newRequest(ctx context.Context, method, path, body string, header ...string) (*http.Request, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+at.api+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if at.user.name != "" {
		r.SetBasicAuth(at.user.name, at.user.password)
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	return r, nil
}

// request sends what newRequest makes.
func (at target) request(ctx context.Context, method, path, body string, header ...string) (response, error) {
	r, err := at.newRequest(ctx, method, path, body, header...)
	if err != nil {
		return response{}, err
	}
	return send(r)
}

func send(r *http.Request) (response, error) {
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		return response{}, err
	}
	defer reply.Body.Close()
	if reply.StatusCode == http.StatusSwitchingProtocols {
		return response{status: reply.StatusCode}, nil
	}
	text, err := io.ReadAll(reply.Body)
	return response{reply.StatusCode, reply.Header, string(text)}, err
}

// outcome turns a response into the result of an operation.
func outcome(r response, err error) (string, error) {
	switch {
	case err != nil:
	case r.status == http.StatusUnauthorized, r.status == http.StatusForbidden:
		err = denied(r.body)
	case r.status >= 400:
		err = fmt.Errorf("status %d: %s", r.status, r.body)
	}
	return r.body, err
}

// hold sends a GET on a connection of its own, and returns the connection after the reply. With a
// user the reply must have the given status.
func (at target) hold(ctx context.Context, status int, path string, header ...string) (net.Conn, error) {
	r, err := at.newRequest(ctx, http.MethodGet, path, "", header...)
	if err != nil {
		return nil, err
	}
	return at.holdAfter(r, status)
}

// holdAfter is hold for any request.
func (at target) holdAfter(r *http.Request, status int) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(r.Context(), "tcp", r.URL.Host)
	if err != nil {
		return nil, err
	}
	var reply *http.Response
	if err = r.Write(conn); err == nil {
		reply, err = http.ReadResponse(bufio.NewReader(conn), r)
	}
	if err == nil && reply.StatusCode != status && (at.user.name != "" || reply.StatusCode == http.StatusServiceUnavailable) {
		err = fmt.Errorf("status %d", reply.StatusCode)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}
