// Package node is the storage node: one directory of segments on one disk. It
// implements wire.Node and knows segments, epochs and checksums, nothing of
// media or names.
//
// On disk:
//
//	super             identity of the disk (segment.Super)
//	states            what must outlive a crash of each segment id (states.go)
//	states.spare      space for rewriting it on a full disk (statesspare.go)
//	lock              held by the process that serves the disk
//	segments/ID.seg   one file for each segment
//	slots/N           files of zeros or old bytes, ready to become segments
//	slots/fill-N      being filled
//	slots/ballast     zeros; space for deletions when others fill the disk (ballast.go)
//
// The life of an append: Append verifies the batch in the caller's goroutine
// and queues it; the commit loop, one for the disk, takes what the disk writes in half a second (width.go),
// judges each batch against its segment's tail (tail.go, pure), writes one run
// for each segment, makes all durable, and then answers all in one pass. A large
// round is made durable while the next is written, and answered before it. A sender
// with nothing else to do may take the loop's turn and do so itself (Direct).
// Zeros ahead of a growing file let its next runs share one flush (ahead.go).
//
// Creations, footers (group.go) and states are each committed in groups too. A repeated call writes nothing.
//
// Crash rules, cited by number in the code:
//
//	S1  An append is answered only after its bytes are on stable storage.
//	S2  A fence, a creation and a deletion are on stable storage before they
//	    are answered.
//	S3  A file is in place before its state says so, and its state says that
//	    it is gone before the file goes. So a state without a file is damage,
//	    and a file without a state is kept and read, never deleted.
//	S4  Only a tombstone deletes a file at open.
//	S5  The mark of a clean stop is gone from the disk before the first request
//	    is served.
//	S6  After an error of a write or a sync nothing more is written to that
//	    segment by this process, and no sync is repeated; what was written to it
//	    meanwhile has failed as well. No room is no error in this sense: nothing
//	    was promised and the place is written again.
//	S7  Bytes are read by the rules of package segment and verified each time.
//	S8  Open takes a sealed segment's length, size and fence from the states. Its
//	    footer is checked before any of its bytes, or its tail, is handed out.
//	S9  The state of an absent segment is forgotten only after its file is durably
//	    gone and 4,096 later ones were recorded, and never if it was fenced before
//	    its creation (tombstones.go).
//	S10 A large directory is compared with the states after Open, unless they are in
//	    doubt. Until then, a call that changes an absent segment first looks for its file.
//	S11 A disk that went back in time grades its absent segments, and those that were unsealed
//	    when it was opened, as unknown until it is refilled (reverted.go).
//
// Locks: Node.mu guards the map of segments; seg.mu one segment's fields; both
// are held for memory work only, and seg.mu is taken after Node.mu if both are.
// So are the locks of the states and of the turns.
// Operations that change a segment other than by appending take turns by its id
// (turns), and wait for its queued appends with a barrier. Everything waits on
// channels, so that a node lives in a testing/synctest bubble.
package node
