package db

// ForgetReads drops the unchanged records from memory if they have grown by much. Otherwise they would stay until the
// turn ends, however many keys its commands look at. The caller must hold no Entries or Group.
func (tx *Tx) ForgetReads() {
	if tx.forgotAt = min(tx.forgotAt, tx.size); tx.size-tx.forgotAt <= tx.db.maxUnitBytes/16 || tx.txn != nil {
		return
	}
	tx.forgotAt = tx.size
	for key, r := range tx.recs {
		if tx.Step(1); r.dirty {
			continue
		}
		delete(tx.recs, key)
		if r.val, r.concealed = nil, nil; r.row != nil { // Their arrays may outlive them.
			r.row.val, r.row.packed = nil, nil
		}
	}
}
