// Package remote keeps copies of media in an object store. It knows nothing of clusters: a version
// comes from a Source, and is restored into a Sink.
//
// A copy sends the pages that have changed, in packs, and an index run that says where they are.
// Its record lists that run over the runs of the copy before; runs of similar size are merged, so
// there are few. A restore reads the record's runs and then each page once, and needs no other
// copy. A clone's first copy builds on one of its parent in the same way (family.go). format.go has the layout.
//
// Operations take no locks, because not every store has conditional writes, and a lock does not stop a
// process that was paused. Any operations may run at once, in any processes, and stop anywhere.
//
// # Rules
//
//  1. No name but a label's or a cluster's is given to other contents, and a deleted reference never comes back.
//  2. Whatever a copy needs is held by a reference at all times. A writer stores its new reference
//     first, and then checks that the one it takes over from still exists. So what is once unused
//     stays unused, and a prune may delete it however late.
//  3. A reference sorts after those it takes over from, so an ascending listing sees one of them.
//     Prune lists data first and references afterwards, and those until two listings agree.
//  4. Every generation of a pack has all pages that are in use. The last by name is deleted only
//     with the pack, and the others only after it has been read whole.
//  5. Prune deletes nothing of a family while it cannot read one of its references or indexes.
//  6. Whether objects are encrypted is the caller's choice, never the store's. Each is authenticated
//     with its name before it is decrypted or parsed.
//  7. A note of Object Lock is stored only after the locks that it speaks of. For each pack, they keep
//     some generation, which may be deleted later. AsOf reads it nevertheless.
package remote
