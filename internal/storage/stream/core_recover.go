package stream

import (
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// recoverCore is what a recovering owner concludes, for one segment, from the
// answers of its copies to the fence. It is a value without clock or I/O.
//
// The rules (R1–R3), where evidence is an answer of grade Torn or better, or
// Absent, which counts as length 0:
//
//   - wait for all copies; go on without those that cannot be reached when two
//     copies gave evidence, without silent ones after atoll.FenceWait;
//   - with one piece of evidence go on only after that time and only if it is
//     Clean, or Absent for a tentative segment, unless the segment has no other copy;
//     An operator's word (forced) takes the place of "Clean";
//   - a tentative segment needs no evidence once all its replicas are empty or removed;
//   - the longest evidence is the length, unless a copy is sealed already: then the longest sealed one;
//   - complete the other copies with evidence, seal, and list the rest as
//     unverified. Copies that fail in this do not count as evidence any more,
//     and what is left must still suffice. A replica that has the whole length and
//     only lacks space for its footer still counts, and is listed as unverified.
type recoverCore struct {
	seg     atoll.SegmentID
	nodes   []atoll.NodeID
	copies  [atoll.MaxCopies]recoverCopy
	waited  bool // atoll.FenceWait has passed, and no silent replica is merely busy
	forced  bool // an operator accepts a lone answer that is not Clean
	decided bool
	length  atoll.BlockNo
	source  int // a copy that has the whole length
	bugs    Bugs

	tentative bool                  // The catalog says that nothing was written.
	removed   [atoll.MaxCopies]bool // These replicas' nodes have left the cluster.
}

type copyState uint8

const (
	copySilent   copyState = iota // no answer yet
	copyFailed                    // cannot be reached
	copyAnswered                  // tail says what it holds
	copyWhole                     // holds the sealed length
	copySealed                    // and is sealed
)

type recoverCopy struct {
	state copyState
	tail  wire.Tail
	err   error
}

// evidence reports whether the copy's length counts.
func (r *recoverCore) evidence(i int) bool {
	c := &r.copies[i]
	return c.state >= copyAnswered && (c.tail.Grade >= wire.Absent || r.bugs.TrustUnknown)
}

// vouches reports whether the copy's answer would do alone.
func (r *recoverCore) vouches(i int) bool {
	grade := r.copies[i].tail.Grade
	return grade == wire.Clean || grade == wire.Absent && r.tentative || r.bugs.TrustUnknown
}

func (r *recoverCore) lengthOf(i int) atoll.BlockNo {
	if r.copies[i].tail.Grade == wire.Absent {
		return 0
	}
	return r.copies[i].tail.Length
}

// answered notes what a copy holds, now that it is fenced.
func (r *recoverCore) answered(i int, t wire.Tail) {
	if !r.decided {
		r.copies[i] = recoverCopy{state: copyAnswered, tail: t}
	}
}

// failed notes that a copy cannot be reached, or not be completed or sealed.
func (r *recoverCore) failed(i int, err error) {
	r.copies[i] = recoverCopy{state: copyFailed, err: err}
}

// decide concludes the length if the answers allow it. It returns false to wait
// for more, and an error when waiting is of no use.
func (r *recoverCore) decide() (bool, error) {
	if r.decided = r.decided || r.unwritten(); r.decided {
		return true, nil
	}
	r.dropShorterSealed()
	count, clean, silent := 0, 0, 0
	for i := range r.nodes {
		if r.copies[i].state == copySilent {
			silent++
		}
		if r.evidence(i) {
			count++
			if r.vouches(i) {
				clean++
			}
		}
	}
	if silent > 0 && !r.waited {
		return false, nil
	}
	if !r.enough(count, clean) {
		if !r.waited {
			return false, nil
		}
		return false, r.unavailable(count)
	}
	if err := r.choose(); err != nil {
		return false, err
	}
	r.decided = true
	return true, nil
}

// unwritten reports whether a segment is tentative, and no replica is left that could show otherwise. One that is only
// down could, because a restored catalog may predate the confirmation.
func (r *recoverCore) unwritten() bool {
	for i := range r.nodes {
		if r.lengthOf(i) > 0 || r.copies[i].state != copyAnswered && !r.removed[i] {
			return false
		}
	}
	return r.tentative
}

// dropShorterSealed counts a replica as failed if another is sealed at a greater length. Two recoveries that
// were both interrupted can leave that. Neither has decided anything, and each length has all that was acknowledged.
func (r *recoverCore) dropShorterSealed() {
	sealed := func(i int) bool { return r.evidence(i) && r.copies[i].tail.Sealed }
	for i := range r.nodes {
		for j := range r.nodes {
			if sealed(i) && sealed(j) && r.lengthOf(i) < r.lengthOf(j) {
				r.failed(i, fmt.Errorf("it is sealed at %d, and another replica at %d: %w", r.lengthOf(i), r.lengthOf(j), atoll.ErrSealed))
			}
		}
	}
}

// enough is R1.
func (r *recoverCore) enough(count, clean int) bool {
	return count == len(r.nodes) || count >= 2 || count == 1 && (clean == 1 || r.forced) && r.waited
}

// choose is R2.
func (r *recoverCore) choose() error {
	r.source = -1
	for i := range r.nodes {
		if !r.evidence(i) {
			continue
		}
		t := &r.copies[i].tail
		if r.source < 0 {
			r.source, r.length = i, r.lengthOf(i)
			continue
		}
		best := &r.copies[r.source].tail
		better := r.lengthOf(i) > r.length
		if r.bugs.Shortest {
			better = r.lengthOf(i) < r.length
		}
		if t.Sealed != best.Sealed {
			better = t.Sealed
		}
		if better {
			r.source, r.length = i, r.lengthOf(i)
		}
	}
	return r.agree()
}

// agree checks that copies of one length hold the same batches. A segment has
// one writer, and recovery only copies, so they must.
func (r *recoverCore) agree() error {
	for i := range r.nodes {
		for j := range i {
			a, b := &r.copies[i].tail, &r.copies[j].tail
			if r.evidence(i) && r.evidence(j) && r.lengthOf(i) == r.lengthOf(j) && r.lengthOf(i) > 0 && a.Sum != b.Sum {
				return fmt.Errorf("recover segment %v: nodes %v and %v hold different batches before block %d: %w",
					r.seg, r.nodes[j], r.nodes[i], a.Length, atoll.ErrCorrupt)
			}
		}
	}
	return nil
}

// targets returns the copies with evidence, the ones to complete and seal.
func (r *recoverCore) targets() []int {
	var list []int
	for i := range r.nodes {
		if r.evidence(i) {
			list = append(list, i)
		}
	}
	return list
}

// short reports whether copy i must be completed before it can be sealed.
func (r *recoverCore) short(i int) bool {
	return r.lengthOf(i) < r.length && !r.bugs.NoWriteBack
}

// sealAnswered notes the answer to the seal of a replica that has the whole length. Without a footer it is
// still fenced and durable, and the length in the catalog overrides its own.
func (r *recoverCore) sealAnswered(i int, err error) {
	switch {
	case err == nil:
		r.copies[i].state = copySealed
	case isNoSpace(err):
		r.copies[i].state = copyWhole
	default:
		r.failed(i, err)
	}
}

// conclude returns the copies to list as unverified, when all work on the
// targets is done; an error if too few of them are whole to go on (R1, R3).
func (r *recoverCore) conclude() ([]atoll.NodeID, error) {
	var unverified []atoll.NodeID
	count, clean := 0, 0
	for i, id := range r.nodes {
		if r.copies[i].state >= copyWhole {
			count++
			if r.vouches(i) {
				clean++
			}
		}
		if r.copies[i].state == copySealed {
			continue
		}
		if r.bugs.NoWriteBack && r.evidence(i) || r.bugs.DropSilent {
			continue
		}
		unverified = append(unverified, id)
	}
	r.waited = r.waited || r.lacksSpace() // A full node has answered, so no wait would have helped.
	if !r.enough(count, clean) {
		return nil, r.unavailable(count)
	}
	return unverified, nil
}

// lacksSpace reports whether a replica has failed because its disk is full.
func (r *recoverCore) lacksSpace() bool {
	return slices.ContainsFunc(r.copies[:], func(c recoverCopy) bool { return isNoSpace(c.err) })
}

// unavailable names the copies that are missing.
func (r *recoverCore) unavailable(count int) error {
	var missing []string
	for i, id := range r.nodes {
		switch c := &r.copies[i]; {
		case c.state == copySilent:
			missing = append(missing, fmt.Sprintf("node %v is silent", id))
		case c.state == copyFailed:
			missing = append(missing, fmt.Sprintf("node %v: %v", id, c.err))
		case c.tail.Grade < wire.Clean:
			missing = append(missing, fmt.Sprintf("node %v is %v", id, c.tail.Grade))
		}
	}
	return &DoubtError{Seg: r.seg, Forcible: count == 1, Full: r.lacksSpace(),
		text: fmt.Sprintf("recover segment %v: %d of %d replicas can vouch for its length (%v)", r.seg, count, len(r.nodes), missing)}
}

// DoubtError tells that too few copies of a segment can vouch for its length. It is an
// ErrUnavailable: missing copies may come back.
type DoubtError struct {
	Seg      atoll.SegmentID
	Forcible bool // Force goes on with the one copy that there is
	Full     bool // A replica does not count because its disk is full.
	text     string
}

// Error implements error.
func (e *DoubtError) Error() string { return e.text + ": " + atoll.ErrUnavailable.Error() }

// Unwrap returns atoll.ErrUnavailable.
func (e *DoubtError) Unwrap() error { return atoll.ErrUnavailable }
