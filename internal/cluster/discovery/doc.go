// Package discovery lets servers that share a list of addresses and a secret form one
// cluster without an operator.
//
// Each server answers on a port of its own, from before it opens its data directory until
// it stops. The protocol is TLS 1.3 with the ALPN name "atoll-discovery/1". Both ends prove
// that they hold the Ed25519 key derived from the secret. The server then sends one JSON
// object and closes: its address, the first address of its list, whether it is new, and a
// join token if it can admit servers.
//
// A server with an empty data directory joins any peer that sends a token. It creates the
// cluster only if it is the first of the list and every other peer, under the address
// asked for, says that it is new and has the same first peer. Silence is never taken for
// consent, so a first server that lost its disk cannot create a second cluster beside
// servers that are down or cut off. A server is not new while it tries to join, because
// it may have been admitted already.
//
// The package knows nothing of the catalog or of data directories.
package discovery
