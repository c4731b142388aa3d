package node

// These names in a node's directory are for callers that check from outside whether the disk is still there.
// Both exist from Format on, and are not replaced while the node is open.
const (
	IdentityFile = superFile
	SegmentsDir  = segmentsDir
)
