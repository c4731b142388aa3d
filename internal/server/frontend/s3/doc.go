// Package s3 connects the S3 gateway to a server: it listens, finds access keys and buckets in the
// catalog, opens buckets or reaches their primaries, and runs expiry.
//
// S3 has no sessions, so every request names its key and bucket again. To keep etcd out of the path
// of most requests, a server reuses what it has looked up for atoll.S3CacheTime. Revoking a key
// and changing or deleting a bucket wait a little longer, so they hold at all servers when they return.
package s3
