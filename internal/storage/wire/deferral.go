package wire

// markDeferrable tells the node that it may defer the request in favor of its clients.
// The mark lies in a field that the method does not use otherwise.
func (r *request) markDeferrable(m method) {
	switch m {
	case mRead, mFetch, mVerify:
		r.epoch = 1
	case mExtend:
		r.count = 1
	}
}

// deferrable reports whether the request has the mark of markDeferrable.
func (r *request) deferrable(m method) bool {
	switch m {
	case mRead, mFetch, mVerify:
		return r.epoch&1 != 0
	case mExtend:
		return r.count&1 != 0
	}
	return false
}
