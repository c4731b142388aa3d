package node

// Busy reports whether a call or a commit is under way, which may be waiting for the disk.
func (n *Node) Busy() bool {
	return n.calls.running.Load() > 0 || len(n.turn) > 0 || n.opts.Committer.flying.Load()
}
