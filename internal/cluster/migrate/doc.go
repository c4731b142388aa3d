// Package migrate brings the catalog of a cluster below catalog.MinLevel up to that level.
//
// A server calls Run before it opens each session, so that also covers a catalog that was restored from an old
// backup. No server of this release thus has a session below MinLevel, and whoever has one there is older.
//
// Run waits for the sessions of stopped servers to expire, and refuses if any stays. It saves a backup, runs all
// migrations in order, and raises the level last. There is no record of progress: after a crash, the next
// start does it all again. Servers that start together do so side by side.
//
// A running server that cannot reach etcd loses its session, and passes for a stopped one. Nothing could tell the two
// apart, and it is safe: a server of any release compares the levels every 2 s, and stops. Until then it is fenced like
// any other, and writes only formats that keep their readers. So a record that it adds must be harmless without its
// migration, as an access key without a BucketOwner is, which reaches only its own user's bucket.
//
// Media are not migrated. Their versions and remote copies never change, so their old formats keep their readers.
package migrate
