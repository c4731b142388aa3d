package db

// firstRow is the result of the first key lookup since WatchLookup.
type firstRow byte

const (
	rowUnwatched firstRow = iota
	rowAwaited
	rowMissing
	rowFound
)

// WatchLookup records the result of the next key lookup, for Found.
func (tx *Tx) WatchLookup() { tx.firstRow = rowAwaited }

// Found is like Exists(None, name), but usually needs no lookup. It must follow WatchLookup and a read-only
// command whose first lookup, if any, was for that key.
func (tx *Tx) Found(name []byte) bool {
	if tx.firstRow == rowFound || tx.firstRow == rowMissing && !tx.db.split {
		return tx.firstRow == rowFound
	}
	return tx.Exists(None, name)
}

// looked records r as the result of the watched lookup, if one is pending, and returns r.
func (tx *Tx) looked(r *rec) *rec {
	if tx.firstRow == rowAwaited {
		tx.firstRow = rowFound
		if r.row.kind == None {
			tx.firstRow = rowMissing
		}
	}
	return r
}
