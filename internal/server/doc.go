// Package server is the configuration of a server, its start and its stop. It makes the
// parts, each a package of its own, gives each what it needs of the others (parts.go,
// frontends.go), and keeps the server's session in the catalog.
//
// Start: data directory and lock → keys and certificates → etcd → catalog and
// session → nodes and wire listener → controller → open media → gateways → API.
// Stop: mounts → handover of media in use → API → gateways → open media (checkpoint,
// seal, release) → nodes → session → etcd.
//
// No part imports this package or gets the Server.
package server
