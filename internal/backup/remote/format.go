package remote

// A store holds these objects. Numbers in names are hexadecimal and of fixed width. MEDIUM is the
// first 12 bytes of the HMAC-SHA256 of the medium's identity under the key "names". SESSION is a
// random number for one attempt at a copy, and SEQUENCE is one more than that of any reference of
// the medium. A copy's ID is MEDIUM-SEQUENCE-SESSION.
//
//	atoll-remote                          marks the store, and says which key it has
//	refs/MEDIUM/SEQUENCE-SESSION.begun    a copy is under way; deleting this makes it fail
//	refs/MEDIUM/SEQUENCE-SESSION.commit   it is about to complete
//	refs/MEDIUM/SEQUENCE-SESSION.copy     a complete copy
//	index/MEDIUM/SESSION-RUN/BLOCK        a block of an index run
//	packs/MEDIUM/SESSION/NNNNNN/NN        a pack, with its number split in two
//	  the same + -DROPPED-SIZE-RANDOM     a later generation of it, without DROPPED unused pages
//	damaged/MEDIUM/KIND-…                 a pack, run or copy that was found lost or damaged
//	labels/MEDIUM/label                   the caller's bytes about the medium; replaced as a whole
//	leases/MEDIUM/SEQUENCE-SESSION-READER a marker: retention spares that copy for a day
//	locks/MEDIUM/SEQUENCE-SESSION-UNTIL   a marker: Object Lock keeps all that the copy needs until
//	                                      that Unix time. Releases up to 0.4.0 ignore it
//	  the same + -SESSION-NUMBER          so far, it keeps the copy's packs up to that one
//	  the same + -0                       the copy's index is damaged; it keeps what can be found
//	clusters/CLUSTER/description          the caller's bytes about a cluster, in gzip; replaced as a
//	                                      whole. CLUSTER is derived from its ID as MEDIUM is
//	atoll-tmp/…                           what an interrupted write has left
//
// A clone's objects are under the MEDIUM of its first ancestor. The first four digits of its SEQUENCE
// are its MEMBER number, from 1 to 7fff and higher than its parent's. CLONE is derived as MEDIUM is.
//
//	claims/MEDIUM/MEMBER-CLONE            a marker: the clone wants that number
//	clones/CLONE/MEDIUM-MEMBER            a marker: it has got it, since it saw no other claim
//	labels/MEDIUM/MEMBER-CLONE            the clone's label
//
// Every object begins with an envelope. Integers are little-endian.
//
//	 0  8  magic "ATOLLRMT"
//	 8  2  version, 1
//	10  1  kind: 1 marker, 2 reference, 3 index block, 4 pack, 5 label, 6 cluster
//	11  1  0 plaintext, 1 encrypted
//	12  8  the key's fingerprint, or zeros
//	20  4  length of the body
//	24  4  CRC32C of bytes 0 to 23
//	28  n  body; if encrypted, an age file for the key's X25519 recipient
//	   32  HMAC-SHA256, under the key "envelopes", of the object's name, a zero byte and all of the above
//
// Anybody who knows a recipient can make an age file, hence the HMAC. All generations of a pack are
// authenticated with the name of the first. The keys "fingerprint", "names" and "envelopes" are
// HKDF-SHA256 of the identity's text, without salt, with the info "atoll remote " and that word. In
// a plaintext store they are zeros. A marker has an empty body. A reference is JSON:
//
//	medium, version, time, metadata   the caller's description; metadata in base64
//	size, sent, finished              bytes of the medium; bytes of the packs it added; the time
//	runs                              [{session, number, blocks, extents}], the oldest first
//	sessions                          of an unfinished copy: those whose objects it holds, besides
//	                                  the runs of its base
//	origin                            the ID of a copy of the version that a clone began as
//	hidden                            the copy only serves as an origin
//
// A run is a list of ascending, disjoint extents, cut into blocks of at most 32,768. A page is where
// the newest run that has it says, and is zeros if none has. An extent is these unsigned varints:
//
//	gap      pages since the end of the extent before it in the block, or since 0
//	count    pages
//	pack     0 a hole, else the number from 1 of a pack among those that the block has named; the next
//	         unused number names a new one, and session, number, pages and size in bytes of its first
//	         generation follow
//	slot     unless a hole: the position of the first page in the pack's first generation
//
// A pack has at most 2,048 pages, in ascending order. Its envelope's body is its table:
//
//	32 bytes   a random key for the frames
//	varint     the number of frames; for each its length (varint) and CRC32C (4 bytes)
//	extents    as above; every pack is the same placeholder, and holes are pages that read as zeros
//
// The frames follow the envelope. Each has 64 pages, the last one the rest: as one zstd frame if that
// is shorter, and otherwise as they are. If the store is encrypted, that is sealed with AES-256-GCM,
// with the frame's number as the nonce.

const (
	magic         = "ATOLLRMT"
	formatVersion = 1
	headerSize    = 28
	tagSize       = 32
	// maxBody bounds an envelope's body. The reference of 64 TiB in single pages is far below it.
	maxBody = 2 << 20

	blockExtents = 1 << 15
	maxRuns      = 64
	maxSessions  = 32
	maxPages     = MaxSize / PageSize

	packPages  = 2048
	framePages = 64
	frameBytes = framePages * PageSize
	// frameOverhead is GCM's tag.
	frameOverhead = 16
	// maxTable bounds the envelope of a pack.
	maxTable = 64 << 10
)

type objectKind uint8

const (
	kindMarker objectKind = 1 + iota
	kindReference
	kindIndex
	kindPack
	kindLabel
	kindCluster
)
