package db

import "time"

// Scheduler lets the holder of a turn do other work during a long command. The turn goes on meanwhile, so the
// command stays atomic.
type Scheduler interface {
	// Yield is called after every few steps of work, and may pause or abort the command.
	Yield()
	// Offload runs long work that does not yield, possibly on another goroutine, and returns after it.
	Offload(work func())
	// Patience returns how long a lookup or a walk may take before the next ones are offloaded.
	Patience() time.Duration
}

// A step is about as much work as one record in memory.
const (
	yieldSteps   = 64
	offloadSteps = 8192
	// fetchSteps is for a read from the index, which may wait for a disk.
	fetchSteps = 16
	// StepBytes is how many bytes of a value count as a step.
	StepBytes = 1 << 10
)

// SetScheduler sets the scheduler until the turn ends. It may be nil.
func (tx *Tx) SetScheduler(s Scheduler) {
	if tx.scheduler = s; s != nil {
		tx.patience = s.Patience()
	}
}

// Step counts work, and may pause or abort the command.
func (tx *Tx) Step(steps int) {
	if tx.scheduler != nil {
		tx.advance(steps)
	}
}

func (tx *Tx) advance(steps int) {
	if tx.steps += steps; tx.steps >= yieldSteps {
		tx.steps = 0
		tx.scheduler.Yield()
	}
}

// Compute runs work of about so many steps that cannot call Step, such as a sort. The work must use only
// the Tx and the command's own memory.
func (tx *Tx) Compute(steps int, work func()) {
	s := tx.scheduler
	if s == nil || steps < offloadSteps {
		work()
		tx.Step(steps)
		return
	}
	tx.scheduler = nil
	defer func() { tx.scheduler = s }()
	s.Offload(work)
}

// ApplyLarge gives a large change to the index now, so that no later turn has to wait for that. It ends the unit.
func (tx *Tx) ApplyLarge() {
	if tx.scheduler != nil && tx.batchSteps() >= offloadSteps {
		tx.apply(false)
	}
}

// MayStall reports whether there are changes that the index might not take immediately. Snapshot and Reader would wait for
// that, so a caller that cannot wait needs a scheduler for them.
func (tx *Tx) MayStall() bool {
	return len(tx.dirty) > 0 && (tx.db.index.MayStall() || tx.db.committingFor() > stalledCommit)
}

const (
	// slowCommit is the duration of a commit beyond which the disks count as slow.
	slowCommit = 25 * time.Millisecond
	// stalledCommit is the one beyond which a commit may not end soon at all.
	stalledCommit = 250 * time.Millisecond
)

// committingFor returns how long the present commit has waited for the disks, or 0 if there is none.
func (db *DB) committingFor() time.Duration {
	if began := db.commitBegan.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

// applyMayWait is MayStall, and is also true while the disks are slow or too few. Any batch may fill a memtable, and
// then waits for them twice.
func (tx *Tx) applyMayWait() bool {
	if len(tx.dirty) == 0 {
		return false
	}
	db := tx.db
	slow := max(time.Duration(db.lastCommit.Load()), db.committingFor()) > max(slowCommit, tx.patience)
	return slow || tx.MayStall() || db.vol != nil && db.vol.BelowMinimum()
}

// batchSteps returns about how much work the next batch is.
func (tx *Tx) batchSteps() int {
	if len(tx.dirty) == 0 {
		return 0
	}
	return len(tx.dirty) + (tx.size-tx.appliedSize)/StepBytes
}
