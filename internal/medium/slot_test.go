package medium

import "testing"

// Checks work through a list of segments, whose chunks may leave the table meanwhile.
func TestSlotOfDroppedChunk(t *testing.T) {
	var s *slot
	if st, _, _ := s.get(); st != stateGone || s.shape().IsCoded() {
		t.Errorf("state %d, shape %+v", st, s.shape())
	}
}
