package node

// Names in a node's directory, for callers that check from outside whether the disk is
// still there. Both exist from Format on, and are not replaced while the node is open.
const (
	IdentityFile = superFile
	SegmentsDir  = segmentsDir
)
