// Package chaos breaks a cluster of real servers on several test hosts and
// proves that nothing acknowledged is lost.
//
// A test host is a network namespace with an address of its own; all hang on one
// bridge. Servers run as processes of the built program, join by token, and
// speak TLS to everyone, as on real machines. The recorder (history.go) reads
// and writes blocks over NBD from a host of its own and keeps what it was told;
// the judge (judge.go) then says whether any order of the operations explains
// it. The nemesis (nemesis.go) draws faults from a seed: it kills and stops
// processes, cuts links in one or both directions, fills disks, flips bits.
//
// Beside the recorder runs a load (load.go) with clients of every kind of medium,
// at the primary and at other servers: a writeback volume; fsync and rename, and
// SQLite, on two mounts; Redis's counters, lists and transactions. A run fails on
// a panic or an exit that nobody asked for (crashes.go), on a successful answer
// that contradicts a client's model (models.go), on a client that is not served
// again after a fault, and on HEALTHY while one is not served (health.go). One more client
// uses a default volume as QEMU does: it reconnects, and replays nothing.
//
// Gray faults (gray.go, vanish.go) leave every server running. They are judged by
// the registers (registers.go), which have a reader and a writer at every server.
//
// Hosts, links, disks and processes come from e2e/rig, which leaves nothing behind.
package chaos
