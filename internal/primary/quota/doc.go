// Package quota enforces the quotas and rate limits of open media, and reports their usage and their
// reclaimable space to the cluster.
package quota
