// Package clock gives a server the time, and decides what may be deleted because of it.
//
// A wall clock can be wrong by years, from the start or after a jump. A Clock compares it with the other servers'
// clocks, with the monotonic clock, and with the time that the cluster recorded last. There is one rule for deletion:
// only time that every server has seen pass counts towards an age.
//
//   - The slowest clock among the running servers decides whether a deadline has passed.
//   - When that clock gets more than MinJump ahead of the recorded time and the monotonic time since, it has jumped.
//     The jump is recorded, and does not count for what was dated before it. A cluster that was switched off looks
//     the same, so that time does not count either.
//
// Nobody needs to know which side of a jump was right. Whatever deletes by age asks a Reading. Whatever dates or refuses
// something asks Clock.Now, which follows the majority of the servers. Leases use Clock.Mark and Clock.Since.
package clock
