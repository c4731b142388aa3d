package api

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/atollstore/atoll/internal/api/atollv1"
	rpcs "github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// hugePath is above Connect's default limit for a response.
const hugePath = 5 << 20

type wireBackend struct {
	fakeBackend
	noted chan Call
}

func (b *wireBackend) Noted(_ context.Context, c Call) { b.noted <- c }

func (*wireBackend) GetEntry(_ context.Context, r *atollv1.GetEntryRequest) (*atollv1.Entry, error) {
	switch r.Path {
	case "missing":
		return nil, WithHint(atoll.ErrNotExist, "create it")
	case "huge":
		return &atollv1.Entry{Path: strings.Repeat("x", hugePath)}, nil
	}
	return &atollv1.Entry{Path: r.Path}, nil
}

func (*wireBackend) SetSettings(_ context.Context, r *atollv1.SetSettingsRequest) (*atollv1.Volume, error) {
	r.Name = "dir/" + r.Name
	return &atollv1.Volume{Name: r.Name}, nil
}

func TestEveryProtocolCarriesErrors(t *testing.T) {
	_, local, _ := serve(t, &wireBackend{}, Options{})
	for name, protocol := range map[string]connecthttp.Option{"JSON": connecthttp.WithProtoJSON(), "gRPC": connecthttp.WithGRPC(), "gRPC-Web": connecthttp.WithGRPCWeb()} {
		names := rpcs.NewNamespaceServiceClient(connect.NewClient(connecthttp.NewTransport(local.Client(), local.URL, protocol)))
		if e, err := names.GetEntry(t.Context(), &atollv1.GetEntryRequest{Path: "a"}); e.GetPath() != "a" {
			t.Errorf("%s: got %v, %v", name, e, err)
		}
		_, err := names.GetEntry(t.Context(), &atollv1.GetEntryRequest{Path: "missing"})
		if ours := fromConnect(err); connect.CodeOf(err) != connect.CodeNotFound || !errors.Is(ours, atoll.ErrNotExist) || Hint(ours) != "create it" {
			t.Errorf("%s: %v (%s)", name, err, Hint(ours))
		}
	}
}

func TestOnlyRequestsHaveASizeLimit(t *testing.T) {
	_, _, c := serve(t, &wireBackend{}, Options{Token: "secret"})
	if e, err := c.Names.GetEntry(t.Context(), &atollv1.GetEntryRequest{Path: "huge"}); len(e.GetPath()) != hugePath {
		t.Errorf("a response of %d bytes: %v", len(e.GetPath()), err)
	}
	_, err := c.Names.GetEntry(t.Context(), &atollv1.GetEntryRequest{Path: strings.Repeat("x", maxRequest)})
	if err == nil || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("a large request: %v", err)
	}
}

func TestWhatIsNoCall(t *testing.T) {
	_, local, _ := serve(t, &wireBackend{}, Options{})
	for _, c := range []struct {
		method, path, upgrade string
		want                  int
	}{
		{http.MethodPost, "/atoll.v1.NamespaceService/Unknown", "", http.StatusNotFound},
		{http.MethodPost, "/atoll.v1.UnknownService/GetEntry", "", http.StatusNotFound},
		{http.MethodGet, rpcs.NamespaceServiceGetEntryProcedure, "", http.StatusMethodNotAllowed},
		{http.MethodGet, rpcs.NamespaceServiceGetEntryProcedure, "websocket", http.StatusBadRequest},
	} {
		r, err := http.NewRequestWithContext(t.Context(), c.method, local.URL+c.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/json")
		if c.upgrade != "" {
			r.Header.Set("Connection", "Upgrade")
			r.Header.Set("Upgrade", c.upgrade)
		}
		resp, err := local.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if _ = resp.Body.Close(); resp.StatusCode != c.want {
			t.Errorf("%+v: status %d", c, resp.StatusCode)
		}
	}
}

// An event has the request as its handler has completed it.
func TestEventHasTheHandlersRequest(t *testing.T) {
	b := &wireBackend{noted: make(chan Call, 1)}
	_, _, c := serve(t, b, Options{Token: "secret"})
	if _, err := c.Volumes.SetSettings(t.Context(), &atollv1.SetSettingsRequest{Name: "disk"}); err != nil || len(b.noted) != 1 {
		t.Fatalf("%d events before the response: %v", len(b.noted), err)
	}
	if got := <-b.noted; got.Object != "dir/disk" {
		t.Errorf("noted %+v", got)
	}
}
