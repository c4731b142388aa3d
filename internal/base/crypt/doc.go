// Package crypt has the keys and the cipher of encryption at rest.
//
// The operator's cluster key wraps one random key for each medium. A medium's key
// encrypts its blocks with AES-256-CTR. The counter is made of the place where a block
// was first written, which indexes keep naming when it moves, and of a random salt of
// that segment. Whoever copies, repairs or codes blocks therefore needs no key.
//
// # Invariants
//
//	EN1  A key and a counter encrypt one content. Each medium has its own key, its
//	     ordinals are given out once, and a writer sends one batch to each place. If the
//	     catalog and the nodes are rolled back, ordinals repeat and the salts differ.
//	EN2  A segment's salt is in the catalog before its first block is written, and in the
//	     segment table for as long as an index may name the segment.
//	EN3  Checksums outside of encrypted blocks are those of the ciphertext.
//	EN4  A key is verified when it is unwrapped, before any block is read. A missing or
//	     wrong one is ErrKey, never ErrCorrupt.
//	EN5  Keys are stored only wrapped, and cluster keys not at all.
//
// Blocks are not authenticated: a change by someone who also fixes the checksums goes
// unnoticed.
package crypt
