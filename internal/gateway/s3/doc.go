// Package s3 serves file systems over Amazon's S3 protocol.
//
// A bucket is a file system and a key is a path. An object's ETag, metadata and tags are in its
// inode's label (label.go). Directories come and go with the objects below them; one that was
// made on purpose is the key that ends in a slash. Unfinished multipart uploads are
// directories below .s3-uploads, with a file for each part.
//
// # Versions
//
// The file system keeps a key's versions and enforces their locks. This package decides who may ask for what
// (versions.go, objectlock.go).
//
// # The path of a request
//
// Any server checks the signature and the permission. If another is the bucket's primary, it
// forwards the request as it came, and the primary checks both again. A request is retried through a
// takeover while it has certainly changed nothing and its body can be read again. For a large GET,
// the primary sends only where the data are (locate.go, replicaread.go).
//
// # Invariants
//
//	OB1  An upload is a file without a name until its length, signatures and checksums are
//	     verified. Its conditions are checked in the step that gives it the name.
//	OB2  No answer shows a change by S3 that is not durable, nor an entry of a file that is not. Data that
//	     a mount has written and directories that it has renamed may show before it syncs them.
//	OB3  An ETag without a dash is the MD5 of the content. Different contents have different ETags.
//	OB4  A listing is in the byte order of whole keys, and has every key and version that exists throughout.
//	OB5  A request for anything that is not implemented is refused before it changes anything (unimplemented.go,
//	     schema.go), and so is a rule that can match nothing (deadrules.go).
//	OB6  Symbolic links are never followed, so a key that is limited to a prefix stays below it.
//	OB7  A signature covers all that selects the operation and its object, with V2 too.
//	OB8  An ACL is enforced or refused, unless the bucket's owner has asked to ignore public ones. As at
//	     Amazon, it takes away nothing that the policy allows.
package s3
