// Package fs is the file tree: a POSIX file system whose bytes are a volume.
//
// # Words
//
// An inode is a file, a directory or another thing with attributes; its number is
// never used again. An entry is a name in a directory. The index is a Pebble
// database at the beginning of the volume; data are in the rest. A seg is a run
// of a file's pages in memory, an extent one in the volume, a region the extents
// of 16 MiB of a file. A client is a mount or a gateway.
//
// # Life of a write
//
// Write copies into segs and returns. After a second, or when memory runs short, a
// writer takes the oldest files, finds one run of room for all their new pages,
// writes it in large pieces, and enters the extents into the index. Pages that have
// a place are written there again: the volume keeps versions apart. Fsync does the
// same for one file at once, and then syncs the index, together with all who wait
// for that; else it is synced once a second. If the pages are few, they share that
// write of the index (fsync.go). Files of up to 2 KiB lie in the index, and of up to
// 4 KiB when they were synced.
//
// # Life of a change of names
//
// One batch in the index, applied in memory and in the log in one order, under the
// locks of all inodes concerned. A sync makes durable all that came before it.
//
// # Invariants
//
//	F1  The index after a crash is a prefix of the batches, and each is a
//	    consistent tree; what was synced is in it.
//	F2  An extent is durable in the index no earlier than its pages in the volume, and
//	    covers only pages that were written; the size grows with them. So bytes
//	    of someone else never show.
//	F3  Freed pages are given out again when the batch that freed them is durable,
//	    reads and writes of before have ended, and the volume has dropped them.
//	F4  Every data page of the volume is in extents, free, freed, or in hand of the
//	    allocator. In several extents it is only if the index says in how many, and
//	    then it is never written again. Free pages are holes of the volume, also after
//	    a crash.
//	F5  An inode without a name is deleted when no client or parked session holds it,
//	    after a crash once no session can be recovered.
//	F6  When a call that changes something returns, the client that has the lease
//	    has nothing older in its cache. If it cannot be told, the call waits until
//	    that cache has expired.
//	F7  A failed read is an error, never an absent key. If it comes after memory was
//	    changed, or a commit fails, the file system fails: every call returns an error
//	    until it is opened again from what is durable.
//	F8  What adds data is admitted by the volume before anything changes, with no lock
//	    held, and is then written from the reserve. What removes is never refused.
//	F9  A session resumes only with all that was acknowledged to it, and with all its
//	    locks.
//	F10 Only with its token is a journal replayed, and a session recovered that has the lease
//	    or a lock. While the index has the token of the session with the lease, no other client
//	    has changed, synced or locked anything since the checkpoint that gave it; while it has
//	    another's, none has since the crash.
//	F11 An answered change of a session without the lease is durable, or no other client has
//	    changed the same inode, or any name, after it.
//	F12 When a call that changes something returns, every other client's read lease on it has been
//	    revoked or has expired. No call waits for a lease beyond its expiry.
//	F13 In a bucket, one change stamp of a file stands for one content, also after a crash. So its
//	    pages are never written in place.
//	F14 In a bucket, an entry's key in byte order changes in the same batch as the entry.
//	F15 A rename over an existing name enters the index after the data of the file that it moves.
//	F16 A version has all data that was written before it, synced or not.
//	F17 While a directory is not locked, its cached range of keys is the same as in the index.
//	F18 While an extent has pages that the volume may lack, they are read from inode.piggybacked, the
//	    inode's flush lock (its token) is held, and they are not discarded.
//	F19 A change that a mount has reported as done under a write lease is made before another client
//	    reads or changes that file, and before a version is taken, or else the mount cannot recover.
//	F20 A version of an object keeps its key and its data until a call for that key deletes it, and none does
//	    while the version is locked.
//	F21 So does an object that the bucket held when versioning was enabled.
//
// # Locks
//
// recoveries.replaying, FS.gate (reading), recoveries.mu, FS.moves or history.mu, inodes' tokens and then inodes, both by
// ascending number, the counts of pages' users (until the batch is committed), then for memory
// work: the allocator (which also reads the index), the dirty list,
// the read leases, recoveries.conflicts, a client's holds, a shard of the inode cache, the name cache, the removed names.
//
// # What it does not do
//
// It checks no rights, except in OpenExisting: the kernel does that for mounts.
package fs
