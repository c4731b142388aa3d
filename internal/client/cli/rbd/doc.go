// Package rbd is "atoll rbd", which accepts the command lines of Ceph's rbd and
// reproduces its output, messages and exit statuses. It parses its own arguments
// (rbdparse.go), looks the command up in one table (rbdverbs.go), and moves data
// with the same code as the native commands of package cli.
package rbd
