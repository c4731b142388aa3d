// Package mediaset holds the media that are open at one server, which is their primary.
//
// A Set opens a medium on demand, shares it among its users as a Handle, and closes it when
// it is idle, has failed or is handed over. A file system or database is opened inside its
// volume (engine.go) and used through an EngineHandle. A version is read at any server, without being
// the primary (views.go). Packages quota, export and mediastats plug in through hooks.go.
//
// Rules:
//
//   - A medium in use is not closed for a rename, a removal or a replacement. One in the
//     trash is opened only for a check or to reclaim its space.
//   - When memory is short, each open closes the media that have had no user for longest (evict.go).
//     Media that were opened only for a short task close first, and few of them stay open (transient.go).
//   - Two databases swap names only while both are closed (swap.go).
//   - Whoever replaces a medium's contents in several steps takes it with Handle.Exclusive. With Rollback,
//     that ends whole or not at all, also by a crash or the loss of the lease (exclusive.go, rollback.go).
//   - Restoring a version is one atomic step. It is refused, as a swap is, while the medium is taken.
//   - Set's mutex is held for memory work only.
//
// Invariants:
//
//	MS1 A medium has one handle in the set at a time, and each handle is closed once.
//	MS2 The engines of all media of a snapshot stay frozen until it has ended.
//
// The package neither authorizes nor forwards: callers do that first.
package mediaset
