package server

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/attach"
)

// A freeze reaches the attachment's host although neither side calls the primary.
func (a attached) testFreeze(t *testing.T, name string) {
	c, ctx := client(t, a.gateway), t.Context()
	a.open(t, name, attach.Options{Host: "one"})
	thawed := make(chan error, 1)
	go func() {
		request := &atollv1.WatchFreezeRequest{Name: name, Host: "one"}
		for {
			r, err := c.Volumes.WatchFreeze(ctx, request)
			if err != nil || request.Id == "x" && r.Id == "" {
				thawed <- err
				return
			}
			request.Id = r.Id
		}
	}()
	r, err := c.Volumes.FreezeVolume(ctx, &atollv1.FreezeVolumeRequest{Name: name, Id: "x"})
	if err != nil || !slices.Equal(r.Hosts, []string{"one"}) {
		t.Fatalf("freeze: %v, %v", r, err)
	}
	if _, err := c.Volumes.ThawVolume(ctx, &atollv1.ThawVolumeRequest{Name: name, Id: "x"}); err != nil {
		t.Fatal(err)
	}
	if err := <-thawed; err != nil {
		t.Error(err)
	}
}
