package db

// MemoryEstimate returns about how many bytes the records in memory take. Within a turn it counts
// a value again each time that it is replaced.
func (tx *Tx) MemoryEstimate() int { return tx.size }

// Memory is MemoryEstimate without the replaced values. It visits every record.
func (tx *Tx) Memory() (bytes int) {
	for key, r := range tx.recs {
		bytes += len(key) + recCost
		if r.row != nil {
			bytes += r.row.bytes()
		} else {
			bytes += len(r.val)
		}
	}
	return bytes
}
