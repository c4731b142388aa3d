// Package maintenance is the periodic work that one server does for the whole cluster: it
// empties the trash, runs schedules, reclaims the space of closed and deleted media, moves
// media off busy servers, raises the format level, and reconciles a restored catalog with
// the nodes.
//
// Every server runs a Worker, which acts while that server is the elected controller. It is harmless if two servers
// believe that they lead: every step is a transaction that is conditional on the records that it read.
package maintenance
