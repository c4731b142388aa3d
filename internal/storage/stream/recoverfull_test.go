package stream

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// A shorter replica on a full disk counts like one whose node is down.
func TestShortReplicaOnFullDisk(t *testing.T) {
	for _, tc := range []struct {
		grade           wire.Grade
		forced, inDoubt bool
	}{{grade: wire.Clean}, {grade: wire.Intact, inDoubt: true}, {grade: wire.Intact, forced: true}} {
		r := recoverCore{nodes: []atoll.NodeID{1, 2}, forced: tc.forced}
		r.answered(0, wire.Tail{Grade: tc.grade, Length: 4})
		r.answered(1, wire.Tail{Grade: tc.grade, Length: 2})
		if ok, err := r.decide(); !ok {
			t.Fatalf("%+v: not decided: %v", tc, err)
		}
		r.copies[0].state = copySealed
		r.failed(1, atoll.ErrNoSpace)
		_, err := r.conclude()
		var unverified *DoubtError
		if errors.As(err, &unverified) != tc.inDoubt {
			t.Errorf("%+v: %v", tc, err)
		} else if tc.inDoubt && !unverified.Full {
			t.Errorf("the full disk is not reported: %v", err)
		}
	}
}
