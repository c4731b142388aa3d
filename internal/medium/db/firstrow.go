package db

// firstRow is what the first look for a key has found since WatchLookup.
type firstRow byte

const (
	rowUnwatched firstRow = iota
	rowAwaited
	rowMissing
	rowFound
)

// WatchLookup makes Found tell of the next key that is looked up.
func (tx *Tx) WatchLookup() { tx.firstRow = rowAwaited }

// Found is Exists(None, name) after WatchLookup and a command that has changed nothing, and has
// looked at that key before any other, or at none. It mostly needs no lookup of its own.
func (tx *Tx) Found(name []byte) bool {
	if tx.firstRow == rowFound || tx.firstRow == rowMissing && !tx.db.split {
		return tx.firstRow == rowFound
	}
	return tx.Exists(None, name)
}

// looked returns r, which a lookup has found.
func (tx *Tx) looked(r *rec) *rec {
	if tx.firstRow == rowAwaited {
		if tx.firstRow = rowFound; r.row.kind == None {
			tx.firstRow = rowMissing
		}
	}
	return r
}
