// Package export makes NBD devices of open volumes and versions. It records their attachments, fences
// them, and decides who may replay writes after a takeover.
//
// Invariants of a volume's sole writer (writers.go):
//
//   - Y1: a client enters the head as the sole writer only after a flush during which no change
//     ran. So every acknowledged write that is not durable is its own.
//   - Y2: no change of anybody else begins, nor a restore, until the head has lost that entry.
//   - Y3: a session that was displaced changes nothing more.
package export
