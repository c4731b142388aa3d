package pebblefs

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/volume"
)

const (
	opsBytes = 128 << 10 // operations in one list
	// maxTable bounds the table: hundreds of thousands of files.
	maxTable = regionBytes / 8
)

// journal is where the table and the operations since are. Guarded by FS.log.
type journal struct {
	region     int64  // where the region in force begins
	generation uint64 // of its table
	number     uint64 // of the last list of operations
	at         int64  // where the next one goes
	table      int64  // bytes of the table
}

// list is pending operations taken for the journal.
type list struct {
	frames [][]byte // without generation and number
	gone   []*inode // files that lose their last name by them
}

// queue adds operations to what the next commit writes. fs.mu is held.
func (fs *FS) queue(ops ...op) {
	for i := range ops {
		fs.mu.pending = appendOp(fs.mu.pending, &ops[i])
		fs.mu.cuts = append(fs.mu.cuts, len(fs.mu.pending))
	}
}

// take empties the pending operations. fs.mu is held.
func (fs *FS) take() list {
	l := list{gone: fs.mu.gone}
	start := 0
	for i, end := range fs.mu.cuts {
		if end-start >= opsBytes || i == len(fs.mu.cuts)-1 {
			l.frames = append(l.frames, append([]byte(nil), fs.mu.pending[start:end]...))
			start = end
		}
	}
	fs.mu.pending, fs.mu.cuts, fs.mu.gone = fs.mu.pending[:0], fs.mu.cuts[:0], nil
	return l
}

// commit makes all operations before the call durable, or stops the FS. Those who come
// while another one writes share the next write. Before Prepare it does nothing.
func (fs *FS) commit(ctx context.Context) {
	if !fs.inMemory() {
		fs.failure.set(fs.writePending(ctx))
	}
}

func (fs *FS) writePending(ctx context.Context) (err error) {
	if err := acquire(ctx, fs.log); err != nil {
		return err
	}
	defer func() {
		fs.failure.set(err) // before the next writer finds nothing pending
		<-fs.log
	}()
	fs.mu.Lock()
	l := fs.take()
	fs.mu.Unlock()
	for _, f := range l.frames {
		if err := fs.writeOps(ctx, f); err != nil {
			return err
		}
	}
	fs.letGo(l.gone)
	if fs.journal.at-fs.journal.region-fs.journal.table > max(fs.opts.CheckpointBytes, 2*fs.journal.table) {
		return fs.writeTable(ctx)
	}
	return nil
}

// writeOps adds a list to the journal. fs.log is held.
func (fs *FS) writeOps(ctx context.Context, ops []byte) error {
	j := &fs.journal
	p := append(appendNum(newFrame(magicOps), j.generation, j.number+1), ops...)
	p[4] = fs.mu.tree.version // changes only with fs.log held
	p = finishFrame(p)
	if err := fs.writeRaw(ctx, p, j.at); err != nil {
		return err
	}
	j.number++
	j.at += blocksOf(len(p)) * atoll.BlockSize
	return nil
}

// writeTable writes the table to the region that is not in force, which it is
// from then on. After an error only another writeTable may follow. fs.log is held.
func (fs *FS) writeTable(ctx context.Context) error {
	j := &fs.journal
	fs.mu.Lock()
	l := fs.take() // the table has them
	p := fs.mu.tree.encode(j.generation + 1)
	fs.mu.Unlock()
	if len(p) > maxTable {
		return fmt.Errorf("write table of %d bytes: %w", len(p), atoll.ErrTooLarge)
	}
	old := *j
	next := journal{region: regionBytes - j.region, generation: j.generation + 1, table: blocksOf(len(p)) * atoll.BlockSize}
	next.at = next.region + next.table
	if err := fs.writeRaw(ctx, p, next.region); err != nil {
		fs.mu.Lock()
		fs.mu.gone = append(fs.mu.gone, l.gone...)
		fs.mu.Unlock()
		return err
	}
	*j = next
	fs.letGo(l.gone)
	if old.generation == 0 {
		return nil
	}
	if err := fs.discard(ctx, span{old.region, old.at}); !errors.Is(err, atoll.ErrNoSpace) {
		return err
	}
	return nil // the old generation does no harm
}

// Raise keeps programs out from now on that know only version 2 of the format: for an
// index with something in it that these would not understand.
func (fs *FS) Raise(ctx context.Context) error {
	fs.deferral.hold(1)
	defer fs.deferral.sem.Release(1)
	ctx = volume.Admitted(ctx)
	if err := acquire(ctx, fs.log); err != nil {
		return err
	}
	defer func() { <-fs.log }()
	fs.mu.Lock()
	old := fs.mu.tree.version
	fs.mu.tree.version = newest
	fs.mu.Unlock()
	if old != newest && fs.Prepared() { // else Prepare writes the table
		fs.failure.set(fs.writeTable(ctx))
	}
	return fs.Err()
}

// writeRaw makes p durable at a place of the volume, filled up to whole blocks.
func (fs *FS) writeRaw(ctx context.Context, p []byte, at int64) error {
	if err := fs.Err(); err != nil {
		return err
	}
	p = append(p, make([]byte, blocksOf(len(p))*atoll.BlockSize-int64(len(p)))...)
	if err := fs.write(ctx, nil, p, at); err != nil {
		return fmt.Errorf("write table of files: %w", err)
	}
	return nil
}

// load finds the table in force and redoes the operations since.
func (fs *FS) load(ctx context.Context) error {
	var bad error
	for region := int64(0); region <= regionBytes; region += regionBytes {
		p, err := fs.readFrame(ctx, region, magicTable, maxTable)
		var t *tree
		var generation uint64
		if err != nil && !errors.Is(err, errTorn) {
			return err
		}
		if p != nil {
			t, generation, err = parseTable(p)
		}
		if err != nil && !errors.Is(err, atoll.ErrCorrupt) {
			return err
		}
		if err != nil {
			bad = err
		} else if p != nil && generation > fs.journal.generation {
			table := blocksOf(len(p)) * atoll.BlockSize
			fs.mu.tree, fs.journal = t, journal{region: region, generation: generation, at: region + table, table: table}
		}
	}
	if fs.journal.generation == 0 {
		fs.journal.region = regionBytes // so that the first goes to 0
		fs.mu.tree = newTree()
		return bad // damaged, or new
	}
	return fs.redoAll(ctx)
}

// errTorn marks bytes that were read but are no frame, as a crash leaves them. A block that cannot
// be read is different: it may hold a frame that was acknowledged.
var errTorn = fmt.Errorf("no whole frame: %w", atoll.ErrCorrupt)

// readFrame reads a frame; nil if there is none. One that was not written whole is
// errTorn.
func (fs *FS) readFrame(ctx context.Context, at int64, magic uint32, limit uint32) ([]byte, error) {
	p := make([]byte, atoll.BlockSize)
	if err := fs.vol.Read(ctx, p, at); err != nil {
		return nil, err
	}
	n := le.Uint32(p[12:])
	if le.Uint32(p) == 0 && n == 0 {
		return nil, nil
	}
	if le.Uint32(p) != magic || n < frameSize || n > limit {
		return nil, fmt.Errorf("read table of files at %d: %w", at, errTorn)
	}
	if n > atoll.BlockSize {
		rest := make([]byte, (blocksOf(int(n))-1)*atoll.BlockSize)
		if err := fs.vol.Read(ctx, rest, at+atoll.BlockSize); err != nil {
			return nil, err
		}
		p = append(p, rest...)
	}
	return p[:n], nil
}

// redoAll applies the lists of operations that follow the table. The first that is
// not whole, or of another generation, was never answered for.
func (fs *FS) redoAll(ctx context.Context) error {
	j := &fs.journal
	for {
		p, err := fs.readFrame(ctx, j.at, magicOps, 2*opsBytes)
		if errors.Is(err, errTorn) || err == nil && p == nil {
			return nil
		}
		if err != nil {
			return err
		}
		generation, number, ops, err := parseOps(p)
		if err != nil && errors.Is(err, atoll.ErrVersion) {
			return err
		}
		if err != nil || generation != j.generation || number != j.number+1 {
			return nil
		}
		for i := range ops {
			if err := fs.redo(&ops[i]); err != nil {
				return fmt.Errorf("redo operation %d of list %d.%d: %w: %w", i, generation, number, atoll.ErrCorrupt, err)
			}
		}
		j.number++
		j.at += blocksOf(len(p)) * atoll.BlockSize
	}
}

// redo applies one operation of the journal.
func (fs *FS) redo(o *op) error {
	if o.code != opExtent && o.code != opSize {
		_, err := fs.mu.tree.apply(o)
		return err
	}
	ino := fs.mu.tree.byID[o.id]
	switch {
	case ino == nil:
		return fmt.Errorf("file %d is unknown", o.id)
	case o.code == opExtent:
		ino.add(o.ext)
	default:
		ino.logged = max(ino.logged, o.size)
		ino.size = ino.logged
	}
	return nil
}

// blocksOf returns how many blocks n bytes take.
func blocksOf(n int) int64 { return (int64(n) + atoll.BlockSize - 1) / atoll.BlockSize }
