// Package history keeps 24 hours of a cluster's load and capacity, for the console's charts.
//
// Every Step, a server whose counters have changed writes them into its process record in the
// catalog, which all servers watch. Half a step later each server adds up by how much the
// counters of all have risen, and keeps that as a Sample. So every server has the history of
// the whole cluster, also of servers that have died since, and an idle one writes nothing to
// the catalog.
//
// A server records nothing while it is stopped or cut off from the catalog. It takes the
// samples of such a gap from other servers when somebody asks for that time.
//
// The samples are saved to one file (format.go) every few minutes and at the stop. Nothing
// depends on it: it is not written to a disk that is nearly full, and a damaged one is ignored.
package history
