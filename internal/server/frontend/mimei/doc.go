// Package mimei connects the MiMei gateway to the cluster, and forwards its requests to the
// one server that holds the sessions.
package mimei
