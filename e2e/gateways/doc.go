// Package gateways is the conformance suite that every gateway passes. It starts one cluster
// of real server processes and talks to it only as clients do.
//
// The suite checks of each gateway that
//
//   - a medium whose primary is another server works;
//   - every operation refuses another user, and a client without credentials;
//   - every way to lose access ends old connections and refuses new ones (losses_test.go);
//   - an oversized request is refused;
//   - connections are limited, and clients that do not log in cannot keep users out;
//   - no acknowledged write is lost, and no call hangs, when the primary moves, freezes, dies
//     or stops;
//   - a server with connected clients stops cleanly.
//
// To add a gateway, implement driver and add it to drivers, both in suite_test.go.
//
// ATOLL_ENTRY_PROGRAM and ATOLL_PRIMARY_PROGRAM name other binaries for the server that clients
// connect to and for the primaries, for example that of the last release. To test only that
// such servers work together, add -skip TestConformance/other_users.
package gateways
