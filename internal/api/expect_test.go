package api

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

func TestContinueWithoutBody(t *testing.T) {
	server := httptest.NewServer(ContinueWithoutBody(http.NotFoundHandler()))
	defer server.Close()
	for rest, want := range map[string][]int{
		"HTTP/1.1\r\nContent-Length: 0\r\nExpect: 100-Continue": {100, 404},
		"HTTP/1.1\r\nContent-Length: 1\r\nExpect: 100-continue": {404},
		"HTTP/1.0\r\nContent-Length: 0\r\nExpect: 100-continue": {404},
		"HTTP/1.1\r\nContent-Length: 0":                         {404},
	} {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		if err == nil {
			defer conn.Close()
			_, err = fmt.Fprintf(conn, "PUT / %s\r\nHost: h\r\n\r\n", rest)
		}
		var got []int
		for answers := bufio.NewReader(conn); err == nil && !slices.Contains(got, 404); {
			var resp *http.Response
			if resp, err = http.ReadResponse(answers, nil); err == nil {
				got = append(got, resp.StatusCode)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q is answered with %v, want %v: %v", rest, got, want, err)
		}
	}
}
