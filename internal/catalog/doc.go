// Package catalog keeps what all of a cluster must agree on: nodes, copysets,
// processes, names, media, and who owns each medium under which epoch. It is
// small, typed, and lives in etcd (embedded or external); a memory twin, held
// to the same contract tests, serves simulation.
//
// The layers: package kv is an ordered store with transactions, watches and
// leases; Catalog gives it types and keeps a State up to date; Session is the
// lease of a process. format.go draws the keys and values, parts.go divides
// Catalog, and conditional.go has the loop in which a change is decided.
//
// Life of an ownership: a process opens a Session; Acquire raises the medium's
// epoch, on condition that the former owner's lease has ended; the owner changes
// the Head by SwapHead, on condition that its own lease lives and nobody changed
// it since; while Valid is false it answers nothing, and the lease's end lets
// the next owner in.
//
// Rules:
//
//   - K1: Every change is one transaction on the revisions of what it was decided
//     from. Nothing is decided from State alone.
//   - K2: A transaction without an answer is sent again unchanged; its conditions
//     let it happen once, and the mark of its writer tells whether it did.
//   - K3: A lease is no mutual exclusion. Epochs, checked by the nodes, are; the
//     lease only says when it is polite to take over.
//   - K4: A session is valid for atoll.LeaseUse from the start of its last renewal,
//     by every clock it has, and suspended after that. A renewal counts once a
//     majority of the store's members has confirmed that the process's record, which
//     hangs on the lease, is there and unchallenged. The session is lost when the
//     store says that either is gone, and then never comes back.
//   - K5: The embedded etcd listens on nothing but what its options name: a Unix
//     socket in a directory of mode 0700, and TLS with certificates on both sides.
//   - K6: A copyset changes its members only by a move, begun, marked and finished
//     each from the record that it was decided from (moves.go). A set in a move
//     is in no index, takes no new segment, and is listed again afterwards.
//   - K7: Users cannot take etcd to its quota. Each record is bounded, what grows is
//     admitted against a user's share and the store's limit (admit.go), and history is
//     compacted by size as well as by age (kv.Maintainer). Sessions, heads and removals
//     are never refused for that.
//   - K8: A medium is taken from a primary only when that primary's session can no longer
//     be valid, even if the store ended the lease early (takeover.go).
//   - K9: Every segment belongs to exactly one copyset, which State.CopysetOf finds. A split changes
//     no segment's nodes, and no segment is registered on either half afterwards (splits.go).
//   - K10: While a medium's lock holds, no transaction deletes the medium or shortens that lock. None lowers
//     the redundancy of a medium that holds locks, or of an ancestor of one (locks.go).
//   - K11: A name is no identity. Rules and keys that name a medium stay with it (references.go), and a new user gets
//     nothing that belongs to its name unless that is meant for it (newusers.go).
//
// Session.mu is held for memory work only.
package catalog
