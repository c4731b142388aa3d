// Package files connects the FUSE and HTTP gateways to the cluster: it keeps the mounts of
// a server, relays them to the primary, and serves files over HTTP.
package files
