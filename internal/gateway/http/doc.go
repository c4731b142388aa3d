// Package http serves the files of file systems over HTTP, to browsers, to tools like
// curl, and to the command line and the SDK (internal/api/files has their side).
//
// # Methods
//
//	GET, HEAD   a file, with ranges, ETag and conditions; a directory as a page for
//	            people or as JSON lines; with a query: stat, list, sums, usage, diff
//	PUT         a whole file, at one moment and durable; with Atoll-Type a link
//	PATCH       a piece of a file (Content-Range), or attributes
//	MKCOL MOVE COPY DELETE
//	PROPFIND PROPPATCH LOCK UNLOCK OPTIONS
//
// # WebDAV
//
// The HTTP API has addresses with a colon, /fs/NAME:/PATH, and gives PUT, MKCOL, MOVE, COPY and
// DELETE other statuses and effects than RFC 4918: its DELETE removes no tree unasked, and its
// COPY merges. Plain addresses, /fs/NAME/PATH, and programs that speak only WebDAV get those of
// the RFC. Locks are in the primary's memory, and bind all requests but no mounts.
//
// Who calls has rights by the medium, not by the file: the owner of a file system may
// do everything in it. New files belong to whom their directory belongs to. Only
// administrators make set-ID files and device nodes, or change owners.
//
// # What it refuses
//
// Addresses with elements that could lead elsewhere; symbolic links are followed inside
// the file system only. What files contain runs in no browser with the rights of the
// API's address: it comes with a sandbox.
package http
