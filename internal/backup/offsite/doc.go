// Package offsite copies versions of media to the stores that administrators have defined as
// remotes, and restores them. Package remote has the stores' format; this one decides what is
// copied when, and by which server. A Restorer plans a restore and starts its jobs.
//
// All long work is a job in the catalog (catalog.RemoteJob). Every server has a Runner, which
// runs the jobs that name its process, and takes over those whose process is gone. The leader's
// also turns rules and schedules into jobs, forgets old jobs, and keeps the labels and leases in stores current.
//
// Rules:
//
//   - Secrets are read from files or the environment whenever a store is opened. They are in no
//     record, message or error.
//   - A job never sets up a store. A directory that is not mounted is an error, not a new store.
//   - A copy counts as good only after the store has all of it.
//   - The copies of one medium to one remote run one at a time, in order.
//   - Retention deletes only copies that a schedule made, and never the newest of them, or one
//     that is being restored.
//   - A named, protected or released version has a copy for as long as a copy that retention keeps lists it.
//   - A rule's copy counts as locked only after all that it needs is. No lock is set while the clocks are unverified.
//   - Retention keeps the newest complete group whole, and a restore takes its media from one group.
//   - Times never decide between media. A name that may mean several is refused.
//   - A restored medium refuses clients until it is whole, or until its holes are recorded.
//   - A copy that finds the store full frees what it has sent.
//   - Password hashes and access keys are neither written to a plaintext store nor taken from one.
//
// Invariants:
//
//	RT1 A rule's or schedule's periods let only its own copies expire, and never one made by command.
//	RT2 They never let the newest intact one of a medium expire.
package offsite
