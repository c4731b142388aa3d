package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// The calls that create, clone, set and show go by the declarations of package settings.
func TestSettingsOfClones(t *testing.T) {
	virtualtest.Run(t, testSettingsOfClones)
}

func testSettingsOfClones(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	c, ctx := client(t, s), t.Context()
	request := &atollv1.CreateVolumeRequest{Name: "d", Kind: "db", Redundancy: "replicas=2", Description: "text", Properties: map[string]string{"keyspace": "both"}}
	_, err := c.Volumes.CreateVolume(ctx, request)
	want(t, err, atoll.ErrInvalid)
	request.Properties = map[string]string{"keyspace": "split", "own": "x"}
	if v, err := c.Volumes.CreateVolume(ctx, request); err != nil || v.Description != "text" || len(v.Properties) != 2 {
		t.Fatalf("created as %v: %v", v, err)
	}
	unified := map[string]string{"keyspace": "unified"}
	_, err = c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: "d", Properties: unified})
	want(t, err, atoll.ErrInvalid)
	_, err = c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "d", Name: "e", Properties: unified})
	want(t, err, atoll.ErrInvalid)
	v, err := c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "d", Name: "e"})
	if err != nil {
		t.Fatal(err)
	}
	if e := v; e.Replicas != 2 || e.Description != "" || len(e.Properties) != 1 || e.Properties["keyspace"] != "split" {
		t.Errorf("the clone is %v", e)
	}
}
