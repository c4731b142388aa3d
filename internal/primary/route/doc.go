// Package route takes work to the primary of a medium: it finds the primary, or picks one
// for a medium that has none, forwards calls of the API, connects gateways to their
// counterparts there, and hands media over to other servers.
//
// Every gateway reaches a medium by Router.Open, which authenticates, authorizes, and returns
// a Local medium or the Remote primary. What to replay after a primary has moved or died is
// left to each protocol.
//
// Servers probe one another (probe.go) and publish their broken links (links.go). A server that is
// worse connected than another hands its media over and opens no more (giveway.go). An idle cluster
// probes with fewer bytes (idle.go).
//
// A call of the API is forwarded once: the server that gets it answers it or refuses. It was
// authorized where it came in, and servers trust each other's certificates.
package route
