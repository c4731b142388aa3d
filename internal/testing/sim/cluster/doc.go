// Package cluster runs whole servers in virtual time, and searches for histories in which they break a
// promise. It has tests only. docs/internals/simulation.md says what a seed draws and what is judged.
//
// The tests build this package again with an overlay of the runtime (overlay_test.go), and run that program once for
// each seed. It has one processor and no preemption, so a goroutine runs until it waits. The simulation's
// own state therefore needs no locks.
package cluster
