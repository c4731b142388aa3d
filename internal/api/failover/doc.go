// Package failover is the HTTP transport of Atoll's own clients. It sends each request to a server of one cluster
// that can serve, chosen from the addresses that the user gave and those that the cluster has reported.
//
// A probe asks a server for its health and its cluster's ID, and carries no credential. A request goes only to a
// server that has just answered one. While a request hears nothing, its server is probed again, and the request is
// ended if that server cannot serve and another can. With only one address, nothing is probed.
//
// A request is sent again only if it was never sent, if its token was refused, or if its caller declares it
// repeatable. The package knows nothing of the calls themselves; its users report the cluster's servers with Learn.
package failover
