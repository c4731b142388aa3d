package fs

import "slices"

// SQLite in WAL mode keeps an index in a mapped file, and changes it without a lock on the changed bytes. Two kernels
// would each have their own copy of it, and overwrite each other's commits. A process that uses the index has a
// read lock on one certain byte of it, and another on a certain range of the database. The first of these is
// granted on one mount at a time. See https://sqlite.org/walformat.html.

const (
	// walIndexByte is locked in the index for as long as a process has that mapped.
	walIndexByte = 128
	// sqliteSharedByte is the first byte of a database's SHARED lock.
	sqliteSharedByte = sqliteFirstByte + 2
	// All of a database's locks lie between these bytes.
	sqliteFirstByte = 1 << 30
	sqliteLastByte  = sqliteFirstByte + 511
)

func locksSQLiteDatabase(l Lock) bool { return l.From >= sqliteFirstByte && l.To <= sqliteLastByte }

// usesWALIndex reports whether a lock is the one with which SQLite uses a WAL index. mu is held.
func (t *lockTable) usesWALIndex(h heldLock) bool {
	if h.From != walIndexByte || h.To != walIndexByte {
		return false
	}
	for _, list := range t.files {
		if slices.ContainsFunc(list, func(o heldLock) bool { return o.LockHolder == h.LockHolder && o.From == sqliteSharedByte }) {
			return true
		}
	}
	return false
}

// shareWALIndex reports whether two locks on a file would let two mounts use it as a WAL index. mu is held.
func (t *lockTable) shareWALIndex(a, b heldLock) bool {
	return a.Client != b.Client && t.usesWALIndex(a) && t.usesWALIndex(b)
}
