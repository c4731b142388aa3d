// Package mimei serves the calls of MiMei: objects that have an id, an author,
// rights, references and versions, and are a database, a file or a file system.
//
// # Words
//
// A medium is what package medium has, with a *mid*: the digest of who made it for
// what. A session (sid) is a user who logged in; a handle is an open medium or file
// of a session. cur is a medium's present state; last, release and numbers are
// versions. A Mac file is a file named by the digest of its contents (macid).
//
// # Life of a call
//
//  1. A door (JSON over HTTP or a WebSocket, or hprose) has the name of the call
//     and plain values, and hands them to Service.Call.
//  2. That finds the method of calls, turns the values into its arguments, and
//     bounds the time.
//  3. The method finds the handle, asks rights for what it wants, and runs a
//     function on the database, or in the handle's transaction. What it returns is
//     durable on all copies.
//
// The server that has the sessions need not have the medium open: then the handle is a
// visit to the one that has (far.go, host.go).
//
// # What is kept where
//
// Contents are in media named mimei/<mid>, with all that media have. The rest is in
// one database of the cluster, mimei/.system: who made a medium, its rights, and
// references. Rights are no part of the contents, and must not come back with an
// old version; references must be asked for all media at once before a file can be
// deleted, without opening each. To belong to a version all the same, the
// references of each version are a set that never changes, and the version carries
// its digest, so both come into being at one moment.
//
// # Invariants
//
//	G1  What cur or a version refers to, or did when it was made, is kept. Where a
//	    crash or another door leaves doubt, both answers are kept (settle).
//	G2  Rights are asked in every call, of the record in force.
//	G3  A version's number is never used twice.
//	G4  Sessions and handles live in the server's memory and end with it; nothing
//	    acknowledged depends on them.
//	G5  An import replaces or discards cur only while it has locked out all other
//	    writers, and after it has found that cur equals a version (importlock.go).
package mimei
