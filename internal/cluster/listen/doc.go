// Package listen accepts a server's connections. Other servers share one TLS port and are told
// apart by ALPN (Members); each gateway gets its listeners from a Set.
//
// All sockets have the same accept loop. It retries after errors, and bounds the number and the
// duration of handshakes. PolicyFor is the one place that decides what clients must do on an
// address: beyond loopback, use TLS and log in. Policy.CheckTrust is the one that lets a client go without a login:
// on loopback, if its socket belongs to root, to the server's user or to a member of the server's group.
//
// The package verifies that a peer on the members' port is a server of the cluster. Which of the cluster's
// users a client is, and what it may do, is decided above it.
package listen
