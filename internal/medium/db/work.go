package db

import "github.com/cockroachdb/pebble/v2"

// Work returns how many records all turns have looked up, written or stepped over, tombstones included. It
// measures the cost of commands independently of the machine and of caches.
func (db *DB) Work() int64 {
	tx := db.Enter()
	defer tx.Leave()
	return tx.work
}

// stepsOf returns how many records and tombstones an iterator has stepped over.
func stepsOf(p *pebble.Iterator) int {
	s := p.Stats()
	return s.ForwardStepCount[pebble.InternalIterCall] + s.ReverseStepCount[pebble.InternalIterCall] +
		int(s.InternalStats.PointsCoveredByRangeTombstones)
}

// wastedSteps returns how many of an iterator's steps have led to no record.
func wastedSteps(p *pebble.Iterator, steps int) int {
	s := p.Stats()
	return steps - s.ForwardStepCount[pebble.InterfaceCall] - s.ReverseStepCount[pebble.InterfaceCall]
}
