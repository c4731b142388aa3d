package db

// ZCount returns how many members have scores from low to high, both included.
func (tx *Tx) ZCount(key []byte, low, high Score) (int64, error) {
	r, err := tx.get(ZSet, key)
	if err != nil || r.row.kind == None || low > high {
		return 0, err
	}
	name := func(s Score) []byte { return scoreKey(nil, 0, s, nil)[collectionPrefix:] }
	var end Bound
	if high != MaxScore {
		end = Bound{Name: name(high + 1), Open: true}
	}
	return tx.countNames(prefixScore, r.row, Bound{Name: name(low)}, end), nil
}

// ZLexCount returns how many members have names from one bound to the other.
func (tx *Tx) ZLexCount(key []byte, low, high Bound) (int64, error) {
	r, err := tx.get(ZSet, key)
	if err != nil || r.row.kind == None {
		return 0, err
	}
	return tx.countNames(prefixElement, r.row, low, high), nil
}

// countNames counts a range of a collection's records. A short range is walked, since building ranks reads them all.
func (tx *Tx) countNames(prefix byte, w *row, low, high Bound) (n int64) {
	w.whole = true
	group, maxWalk := collection(nil, prefix, w.id), int64(rankFar)
	if !tx.hasRanks() {
		maxWalk = w.count
	} else if tx.db.ranks[string(group)] != nil {
		maxWalk = rankBlock
	}
	it := tx.walkNames(group, low, high, false)
	defer it.close() // The walk may be aborted.
	for n <= maxWalk && it.next() {
		n++
	}
	it.close()
	if n <= maxWalk || !tx.hasRanks() {
		return n
	}
	rank := func(name []byte, included bool) int64 {
		if included {
			return tx.before(prefix, w, string(name)+"\x00")
		}
		return tx.before(prefix, w, string(name))
	}
	n = w.count
	if high.Name != nil {
		n = rank(high.Name, !high.Open)
	}
	if low.Name != nil {
		n -= rank(low.Name, low.Open)
	}
	return n
}
