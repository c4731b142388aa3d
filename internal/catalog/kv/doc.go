// Package kv is the store under the catalog: ordered keys with revisions,
// transactions, watches and leases. It does not interpret keys or values, and it is
// the only package that imports etcd.
//
// KV is the contract, and one conformance suite tests its implementations:
//
//   - Etcd is a client of an embedded or external etcd.
//   - Memory is an in-process store with fault injection, for tests and simulation.
//   - Switch forwards to another KV that can be replaced while it is in use, so a
//     server can join or leave etcd's membership without a restart.
//
// EtcdServer runs an embedded member and changes the membership. Maintainer keeps an
// etcd below its quota.
//
// The embedded etcd listens only where its options say: on a Unix socket in a
// directory of mode 0700, and on TLS with certificates on both sides (K5 in package
// catalog). gate.go checks peers' certificates before etcd sees their connections.
package kv
