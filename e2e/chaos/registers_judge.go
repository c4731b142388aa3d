package chaos

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// fileRegister is a file as porcupine sees it. As on a local file system, a change can be read
// before it is durable and be lost in a crash. So the state lists the last acknowledged write and
// the unacknowledged ones after it, and a read drops those that follow its value.
var fileRegister = porcupine.Model{
	Init: func() any { return []uint64{0} },
	Step: func(state, input, _ any) (bool, any) {
		stamps, o := state.([]uint64), input.(*op)
		switch {
		case o.unknown():
			return true, append(slices.Clone(stamps), o.stamp)
		case o.write:
			return true, []uint64{o.stamp}
		}
		i := slices.Index(stamps, o.stamp)
		return i >= 0, stamps[:i+1]
	},
	Equal: func(a, b any) bool { return slices.Equal(a.([]uint64), b.([]uint64)) },
}

// Judge checks that each register's history is linearizable, and counts the requests. It is called
// after Stop.
func (r *Registers) Judge() (requests int, err error) {
	for _, medium := range registerMedia {
		var all []op
		for i, c := range r.clients {
			if c.medium != medium {
				continue
			}
			err = errors.Join(err, c.wrong)
			for _, o := range c.ops {
				o.client = i
				all = append(all, o)
			}
		}
		requests += len(all)
		err = errors.Join(err, r.judge(medium, all))
	}
	return requests, err
}

func (r *Registers) judge(medium string, all []op) error {
	if err := r.staleReads(all); err != nil {
		return fmt.Errorf("%s: %w", medium, err)
	}
	model := register
	if medium == registerFiles || medium == registerQuiet {
		model = fileRegister
	} else {
		postponeUnknown(all)
	}
	read := map[uint64]bool{}
	for _, o := range all {
		read[o.stamp] = read[o.stamp] || !o.write
	}
	result, info := porcupine.CheckOperationsVerbose(model, operations(all, read), judgeTime)
	if result == porcupine.Ok {
		return nil
	}
	var explained int64
	for _, order := range info.PartialLinearizationsOperations()[0] {
		for _, o := range order {
			explained = max(explained, o.Call)
		}
	}
	all = slices.DeleteFunc(all, func(o op) bool { return o.call > explained+int64(readPause) })
	return wrongf("%s: no order explains the history from %s on (%s):\n%s", medium, r.clock(explained), result, story(all))
}

// postponeUnknown lets each write of unknown outcome begin with the first read of its value. In a plain register
// nothing can come between the two, and the search would otherwise try every subset of such writes at every step.
func postponeUnknown(all []op) {
	firstRead := map[uint64]int64{}
	for _, o := range all {
		at, seen := firstRead[o.stamp]
		if !o.write && (!seen || o.call < at) {
			firstRead[o.stamp] = o.call
		}
	}
	for i, o := range all {
		if o.unknown() {
			all[i].call = max(o.call, firstRead[o.stamp])
		}
	}
}

// staleReads finds reads of a value that an acknowledged write had replaced. Porcupine would
// reject them too, but cannot name the reader.
func (r *Registers) staleReads(all []op) error {
	visible := map[uint64]int64{} // visible has the time by which each write had taken effect.
	var writes []op
	for _, o := range all {
		if at, ok := visible[o.stamp]; !ok || o.ret < at {
			visible[o.stamp] = o.ret
		}
		if o.write {
			writes = append(writes, o)
		}
	}
	var example string
	stale := 0
	for _, o := range all {
		since := visible[o.stamp]
		i := slices.IndexFunc(writes, func(w op) bool { return since < w.call && w.ret < o.call })
		if o.write || i < 0 {
			continue
		}
		stale++
		if stale == 1 {
			w := writes[i]
			example = fmt.Sprintf("%s asked at %s and got %d, which %s had replaced with %d by %s",
				r.clients[o.client].name, r.clock(o.call), o.stamp, r.clients[w.client].name, w.stamp, r.clock(w.ret))
		}
	}
	if stale > 0 {
		return wrongf("%d stale reads: %s", stale, example)
	}
	return nil
}

// clock formats a moment of the round for comparison with the servers' logs.
func (r *Registers) clock(at int64) string {
	return r.base.Add(time.Duration(at)).UTC().Format("15:04:05.000")
}
