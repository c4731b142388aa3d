// Package pebblefs is a file system for Pebble, a vfs.FS, whose files lie in a
// volume. It is how the indexes of file systems and databases get onto the
// cluster: versions, clones, restores, compaction and erasure coding are the
// volume's. Index opens a Pebble store on it.
//
// # How it works
//
// The table of names and files is in memory. What changes it is logged to a
// journal in the first GiB of the volume, which has two places for a table and
// the operations since; when one is long, a new table goes to the other. Behind
// that, files take runs of 2 MiB and more of the volume, which is thin: what is
// not written takes no room. A write-ahead log (a name ending in .log) is given
// its run and its greatest size at once, so that a commit is one durable write of
// the volume; where it ends, the next open sees by what was written.
//
// # Invariants
//
//	P1  A Sync of any file or directory makes all operations on names before it
//	    durable, and the data of that file.
//	P2  Blocks of a removed file are used again only when the removal is durable
//	    and they were discarded, so that what was never written reads as zeros.
//	P3  After a write failed, nothing reaches the volume any more, which therefore
//	    holds what a crash at that moment would have left. Pebble cannot survive an
//	    error from its log or manifest, so files are kept in memory from then on and
//	    read back as written, and the error comes from Err: nothing is acknowledged
//	    before that was asked, as Index does. Only a compaction gets its write errors,
//	    and one that finds no space is retried without stopping the index.
//	P4  The volume acknowledges only durable writes (writethrough).
//	P5  An index writes nothing between its opening and Prepare, so it can be read
//	    without free space. Prepare takes effect with one write, that of the table.
//	P6  All writes are volume.Admitted; users admit operations before they commit.
//	    A write that finds no space tries again as volume.Freeing (reserve.go).
//	    The index claims the space that its flushes and due compactions need, and
//	    compacts deleted records away unasked (upkeep.go, reclaim.go).
//	P7  No write to a write-ahead log is durable before the pages that Piggyback took
//	    before it began: it shares their entry of the volume's log, or follows them.
//
// Locks: FS.deferral, FS.log or piggyback.writing (channels), FS.mu or piggyback.mu; the last
// two are for memory work only. Each file has one writer at a time.
package pebblefs
