// Package ingest replaces the contents of media: imports of images, diffs and databases, restores from
// remotes, and mirrors. Each is a user of mediaset.Exclusive. All but imports in place end whole or not at all.
//
// The raw pages of a version of any kind go out by a PageReader and in by a PageWriter. Clients see
// only whole versions of what is written.
package ingest
