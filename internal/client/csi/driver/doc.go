// Package driver has what the services of the CSI driver share: its names, the form of its IDs,
// its access to the cluster, and the rules for every call (errors, deadlines, one call at a
// time for each volume).
package driver
