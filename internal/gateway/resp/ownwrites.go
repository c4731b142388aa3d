package resp

// A client must get the invalidations of its own write no later than the reply. A remote primary
// pushes them after the reply, so the gateway holds the reply, or its last part, back until they have arrived.

// mayInvalidateOwnCache reports whether the requests for a remote primary may change cached keys.
func (c *conn) mayInvalidateOwnCache(f *far) bool {
	caches := c.tracker != nil && c.tracker.remote && f.replies != nil
	return caches && (f.unsafe > 0 || f.blocking)
}

// awaitInvalidations returns when the loop has all that the primary has pushed for the requests
// answered so far. The primary pushes at the end of a round, and answers this PING in a later one.
// If the session ends instead, its reader invalidates everything.
func (f *far) awaitInvalidations() {
	if _, err := f.nc.Write(appendRequest(nil, []byte("PING"))); err != nil {
		_ = f.nc.Close()
	}
	_, _, _ = f.appendNext(nil)
}

// invalidateRemote empties the client's cache after a command that has changed databases without
// passing through its session at the primary.
func (c *conn) invalidateRemote() {
	if c.tracker != nil && c.tracker.remote {
		c.tracker.invalidateAll()
	}
}
