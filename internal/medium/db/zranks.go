package db

import "slices"

// zfromOtherEnd is ZRanks for a range near the end opposite to where ranks start, such as the oldest members
// of a queue that keeps its newest n.
func (tx *Tx) zfromOtherEnd(key []byte, start, stop, n int64, back bool, fn func(member []byte, s Score) bool) error {
	var found []scored
	rank := n
	err := tx.ZScores(key, MinScore, MaxScore, !back, func(m []byte, s Score) bool {
		rank--
		if rank <= stop {
			found = append(found, scored{m, s})
		}
		return rank > start
	})
	for _, f := range slices.Backward(found) {
		if !fn(f.member, f.score) {
			break
		}
	}
	return err
}

// zfewRanks is the largest range for zfromOtherEnd, which holds the members in memory.
const zfewRanks = 16
