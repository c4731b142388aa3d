package catalog

import "context"

// DefaultReplicas is the replica count of a medium that specifies none, if there are enough nodes. Copysets
// of this size always exist.
const DefaultReplicas = 3

// SetCopiesWanted records whether any medium wants n replicas. Creating or changing a medium sets the mark,
// and only this method clears it. Copysets of a size that is not wanted get more members.
func (c *CopysetRecords) SetCopiesWanted(ctx context.Context, n int, wanted bool) error {
	return c.setWanted(ctx, copiesKey(n), wanted)
}

// SetCodeWanted records whether any medium wants an erasure code, or holds shards of it. Only this method
// clears the mark.
func (c *CopysetRecords) SetCodeWanted(ctx context.Context, code Code, wanted bool) error {
	return c.setWanted(ctx, codeKey(code), wanted)
}

func (c *CopysetRecords) setWanted(ctx context.Context, key string, wanted bool) error {
	if !wanted {
		return c.removeRecord(ctx, key)
	}
	w := c.mark()
	return c.changeState(ctx, w, Txn{If: []Cmp{{Key: key}}, Then: []Op{{Key: key, Value: encode(w, nil)}}, Read: []string{key}})
}

// SizeInUse reports whether copysets of n members are kept at that size, because some
// policy wants it. Data that needs more replicas has to be moved out of them.
func (st *State) SizeInUse(n int) bool {
	return n == DefaultReplicas || st.Copies[n] || st.DataShards(n) > 0
}

// DataShards returns the largest number of data shards among the codes whose copysets have
// n members, 0 if there is no such code.
func (st *State) DataShards(n int) (largest int) {
	for c := range st.Codes {
		if c.Data+c.Parity == n {
			largest = max(largest, c.Data)
		}
	}
	return largest
}
