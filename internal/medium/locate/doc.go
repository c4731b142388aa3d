// Package locate lets a gateway read a medium's data from any replica, so that they need not pass the primary's link.
//
// The gateway opens a volume, mount or S3 object at the primary in its own protocol, which authorizes it and yields a
// handle. For each large read it then asks where the range is stored. The primary does all of a read but fetch the
// blocks, and the read takes effect there: blocks are never overwritten, so fetching them later returns the
// contents of that moment, or fails. After a refusal or any failure the gateway forwards the read as usual.
//
// The primary refuses data that are encrypted, erasure-coded, scattered, still in memory, or only on its own disks.
package locate
