package volume

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// If one volume of a group cannot log its version, the others show none, and their names and space come back.
func TestFailedGroupLeavesNoVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stores []*memStore
		var vols []*Volume
		var opts []BackupOptions
		for i := range 8 {
			s := newMemStore(histSize, 1)
			s.info.ID, s.disk.id = atoll.MediumID(i+1), atoll.MediumID(i+1)
			v := mustOpen(t, s, Options{})
			defer func() { no(t, v.Close(t.Context())) }()
			stores, vols, opts = append(stores, s), append(vols, v), append(opts, BackupOptions{Name: "group", Protected: true})
		}
		stores[0].setFail(func(op string) error {
			if op == "mark" {
				return atoll.ErrUnavailable
			}
			return nil
		})
		if _, err := Group(t.Context(), vols, opts); !errors.Is(err, atoll.ErrUnavailable) {
			t.Fatalf("the group ended with %v", err)
		}
		for i, v := range vols {
			for _, version := range v.State().Versions {
				if !version.Hidden() {
					t.Errorf("volume %d shows version %d", i, version.Number)
				}
			}
		}
		time.Sleep(time.Minute)
		for i, v := range vols {
			if left := v.State().Versions; len(left) > 0 {
				t.Errorf("volume %d keeps %+v", i, left)
			}
		}
		stores[0].setFail(nil)
		_, err := Group(t.Context(), vols, opts)
		no(t, err)
	})
}
