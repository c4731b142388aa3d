// Package nbd connects the NBD gateway to the cluster: it listens, admits clients by
// certificate or key, and gives them devices that follow a volume to its primary.
package nbd
