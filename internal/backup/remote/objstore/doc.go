// Package objstore reaches object stores: a bucket of an S3-compatible server, or a directory.
//
// It needs only what every such server has: PUT, ranged GET, DELETE and sorted listings, each
// consistent with what went before; Bucket has the optional rest. It contacts no host but the one
// in the address or Config.Proxy: credentials are passed in and never looked for, and redirects are not followed.
package objstore
