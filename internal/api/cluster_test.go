package api

import (
	"errors"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/apitest"
	"github.com/atollstore/atoll/internal/api/atollv1"
	rpcs "github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestOnlyReadsAreRepeated(t *testing.T) {
	for request, want := range map[string]bool{
		"POST " + rpcs.VolumeServiceGetVolumeProcedure: true, "POST " + rpcs.VersionServiceDiffProcedure: true, "GET /fs/a/b": true,
		"POST " + rpcs.VersionServiceCreateVersionProcedure: false, "POST " + rpcs.VolumeServiceCheckVolumeProcedure: false,
		"POST /fs/a/GetVolume": false, "PUT /fs/a/b": false, "DELETE /fs/a/b": false,
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := onlyReads(httptest.NewRequest(method, path, nil)); got != want {
			t.Errorf("%s is repeatable: %v", request, got)
		}
	}
}

// Calls and streams move to a learned server, but calls about one server do not.
func TestClusterClient(t *testing.T) {
	first, _, _ := serve(t, &fakeBackend{}, Options{Token: "other", Cluster: "ours"})
	second, _, _ := serve(t, &fakeBackend{}, Options{Token: "secret", Cluster: "ours"})
	dial := func(addrs string) *Client {
		known := failover.Cluster{ID: "ours", Servers: []failover.Address{{URL: second.URL}}}
		c, err := NewClusterClient(addrs, Credential{Token: "secret"}, nil, failover.NewMemory(known))
		if err != nil {
			t.Fatal(err)
		}
		c.stopDiscovery() // The backend has no status.
		t.Cleanup(c.Close)
		return c
	}
	c := dial(first.URL)
	if e, err := c.Names.GetEntry(t.Context(), &atollv1.GetEntryRequest{Path: "x"}); e.GetPath() != "x" {
		t.Errorf("call: %v, %v", e, err)
	}
	if _, err := c.Cluster.AddDisk(t.Context(), &atollv1.AddDiskRequest{}); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("add a disk to the first server: %v", err)
	}
	c = dial(first.URL + "," + second.URL)
	if _, err := c.Cluster.AddDisk(t.Context(), &atollv1.AddDiskRequest{}); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("add a disk to any server: %v", err)
	}
	if _, err := apitest.Collect(Messages(c.Versions.Diff(t.Context(), &atollv1.DiffRequest{From: "bad"}))); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("stream: %v", err)
	}
}
