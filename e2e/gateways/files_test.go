package gateways_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/api/files"
)

// filesDriver uses the files of a file system over HTTP.
type filesDriver struct{}

// valueFile is where the drivers of file systems keep their value.
const valueFile = "value"

func (filesDriver) traits() traits { return traits{kind: "fs", follows: true, address: apiAddress} }

func (filesDriver) dial(_ context.Context, at target) (client, error) { return filesClient{at}, nil }

type filesClient struct{ target }

func (c filesClient) put(ctx context.Context, value string) error {
	_, err := outcome(c.request(ctx, http.MethodPut, files.Address(c.medium, valueFile), value))
	return err
}

func (c filesClient) get(ctx context.Context) (string, error) {
	return outcome(c.request(ctx, http.MethodGet, files.Address(c.medium, valueFile), ""))
}

func (filesClient) close() {}

// operations returns each method that OPTIONS announces, with each query, on the medium and its version.
func (filesDriver) operations(t *testing.T, at target) (all []operation) {
	add := func(public bool, method, path string, header ...string) {
		all = append(all, operation{fmt.Sprint(method, " ", path, header), public, func(ctx context.Context) (string, error) {
			return outcome(at.request(ctx, method, path, "", header...))
		}})
	}
	asRoot := target{server: at.server}
	options, err := asRoot.request(t.Context(), http.MethodOptions, files.Address(at.medium, ""), "", "Authorization", "Bearer "+at.token)
	if err != nil || options.header.Get("Allow") == "" {
		t.Fatalf("OPTIONS: %+v, %v", options, err)
	}
	own := files.Address(at.own, "copy")
	for method := range strings.SplitSeq(options.header.Get("Allow"), ", ") {
		for _, name := range []string{at.medium, at.medium + "@1"} {
			for _, query := range []string{"", "?stat", "?list", "?sums", "?usage", "?diff", "?quota", "?trash"} {
				add(false, method, files.Address(name, valueFile)+query)
			}
			add(false, method, files.Address(name, ""), "Accept", "text/html")
			add(false, method, files.Address(name, valueFile), "Destination", own)
		}
		add(false, method, own, "Destination", files.Address(at.medium, valueFile))
	}
	add(true, http.MethodGet, files.Prefix)
	add(true, http.MethodGet, files.Prefix, "Accept", "text/html")
	return all
}

// oversize sends long headers. Bodies are streamed, so that only free space limits them.
func (filesDriver) oversize(ctx context.Context, at target) error {
	r, err := at.request(ctx, http.MethodGet, files.Address(at.medium, valueFile), "", "X-Padding", strings.Repeat("x", 80<<10))
	if r.status == http.StatusRequestHeaderFieldsTooLarge || errors.Is(err, syscall.ECONNRESET) { // The reset can overtake the reply.
		return nil
	}
	return fmt.Errorf("status %d, error %v", r.status, err)
}

func (filesDriver) hold(ctx context.Context, at target) (net.Conn, error) {
	return at.hold(ctx, http.StatusOK, files.Address(at.medium, valueFile))
}
