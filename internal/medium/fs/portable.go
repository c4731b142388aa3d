package fs

// maxPortableHolds is a number of held inodes that fits well within maxSessionsBytes.
const maxPortableHolds = 1 << 20

// SessionsPortable reports whether all mounts are connected, and Close could store the sessions of all.
func (f *FS) SessionsPortable() bool {
	mounts, connected := f.mounts()
	holds := 0
	for _, c := range mounts {
		holds += c.CountHeld()
	}
	return connected && len(mounts) <= maxParked && holds <= maxPortableHolds
}

// mounts returns the clients with sessions, and whether each can be asked to pause.
func (f *FS) mounts() (list []*Client, connected bool) {
	f.locks.mu.Lock()
	defer f.locks.mu.Unlock()
	connected = true
	for _, c := range f.clients.all() {
		if c.session != nil {
			list, connected = append(list, c), connected && c.session.pause != nil
		}
	}
	return list, connected
}
