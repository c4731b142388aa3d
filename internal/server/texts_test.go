package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// What only an open volume knows is not told as zero of a closed one. A new one is known to be empty.
func TestClosedVolumesTellNoZeros(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testClosedVolumesTellNoZeros)
}

func testClosedVolumesTellNoZeros(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	c := client(t, s)
	create(t, s, "disk1", "writethrough")
	look := func() *atollv1.Volume {
		t.Helper()
		l, err := c.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{})
		if err != nil || len(l.Volumes) != 1 {
			t.Fatalf("%v %v", l, err)
		}
		return l.Volumes[0]
	}
	if v := look(); v.Open || v.Versions == nil || v.GetVersions() != 0 || v.GetMappedBytes() != 0 || v.LogBytes != nil || v.LiveBytes != nil {
		t.Errorf("closed: %v", v)
	}
	backup(t, c, "g1", "disk1")
	if v := look(); !v.Open || v.GetVersions() != 1 || v.GetLast() != 1 || v.Release == nil || v.MappedBytes == nil {
		t.Errorf("open: %v", v)
	}
}

// A server that announces itself anew has not been started anew.
func TestStartedStays(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testStartedStays)
}

func testStartedStays(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	first := s.session()
	if err := s.cat.EndSession(t.Context(), first.ID()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "announced anew", func() bool { return s.session() != first })
	c := client(t, s)
	eventually(t, "listed", func() bool {
		st, err := c.Cluster.GetStatus(t.Context(), &atollv1.GetStatusRequest{})
		if err != nil || len(st.Processes) != 1 {
			return false
		}
		if at := st.Processes[0].Started.AsTime(); !at.Equal(s.started) {
			t.Errorf("started %v, want %v", at, s.started)
		}
		return true
	})
}
