// Package virtualtest runs tests of whole servers in virtual time, where load on the machine changes no timing.
//
// Run starts a process for one test, and runs its body in a testing/synctest bubble. The servers that the test
// helpers start there get a network in memory, kv.Memory as an external etcd, and real directories with the
// delays of a disk. Clients connect through this package. A wait for the kernel or for another program stops
// the clock, so tests of mounts, real sockets, other programs and the embedded etcd stay in real time.
//
// The bubble needs a patched runtime, which scripts/toolexec.sh links in. Without it, and in the long tier,
// the same tests run in real time, on loopback and with the embedded etcd.
package virtualtest
