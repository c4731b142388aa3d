// Package files is the client side of the HTTP gateway for file systems: the
// addresses, the headers and the entries that both sides know, calls for single
// files, and copies of whole trees in either direction.
//
// # Addresses
//
// /fs/NAME[@VERSION]:/PATH, each element of the path escaped. What is asked for
// beside the bytes of a file is in the query: stat, list, list=all, sums, usage,
// diff=VERSION.
//
// # Life of a copy
//
// One goroutine walks the source and hands files to workers. A file of up to
// PieceBytes is one request. A larger one goes in pieces, side by side, into a file
// under a name of its own, which is renamed when all are there; a copy that was cut
// short finds that file again, compares checksums piece by piece, and sends only what
// is missing. Every piece carries a checksum that the other side verifies. Files that
// are there already, with the same time and content, are left out. What comes from a
// pipe is one request, whose checksum follows it as a trailer.
package files
