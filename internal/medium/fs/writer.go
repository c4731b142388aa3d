package fs

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/volume"
)

const (
	// writers is how many goroutines write data in the background.
	writers = 3
	// jobBytes and jobInodes bound what one of them writes at once.
	jobBytes  = 16 << 20
	jobInodes = 256
	// dirtyMost bounds the data of a file system in memory. It is enough to keep the disks busy;
	// more would not lie in huge pages, which they take faster, and make backups wait longer.
	dirtyMost = 32 << 20
	// parallelWrites is how many writes of a job are on their way at once.
	parallelWrites = 16
	// smallWrite is up to what size pieces are written together, at most
	// joinedWrite at once.
	smallWrite  = 64 << 10
	joinedWrite = 1 << 20
)

// dirtyList is the inodes with something that is not in the index yet, the oldest
// first.
type dirtyList struct {
	bytes *budget.Part // of memory in segs
	kick  chan struct{}
	mu    sync.Mutex
	queue []dirtyInode
	busy  map[*inode]int // taken from the queue, and not written yet
	room  chan struct{}  // closed when memory was given back

	refused atomic.Int64 // until when nothing is admitted, because the volume refused data that were
}

type dirtyInode struct {
	in    *inode
	since time.Time
}

func (d *dirtyList) init() {
	d.kick = make(chan struct{}, 1)
	d.room = make(chan struct{})
	d.busy = map[*inode]int{}
}

// add lists an inode, which is locked, and pins it.
func (d *dirtyList) add(in *inode) {
	if in.listed {
		return
	}
	in.listed = true
	in.pins.Add(1)
	now := time.Now()
	d.mu.Lock()
	d.queue = append(d.queue, dirtyInode{in, now})
	d.mu.Unlock()
}

func (d *dirtyList) wake() {
	select {
	case d.kick <- struct{}{}:
	default:
	}
}

// most returns how many bytes may be in memory.
func (d *dirtyList) most() int64 { return min(d.bytes.Limit(), dirtyMost) }

// ripe reports whether so much of what may be in memory is there that it is to be written
// whatever its age.
func (d *dirtyList) ripe() bool { return d.bytes.Used() > d.most()/4 }

// eased tells writers that wait that there may be room.
func (d *dirtyList) eased() {
	d.mu.Lock()
	close(d.room)
	d.room = make(chan struct{})
	d.mu.Unlock()
}

// take returns the oldest inodes, up to a job's worth; only those listed before a
// time, unless all is set.
func (d *dirtyList) take(before time.Time, all bool) []*inode {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := 0
	for n < len(d.queue) && n < jobInodes && (all || d.queue[n].since.Before(before)) {
		n++
	}
	list := make([]*inode, n)
	for i := range list {
		list[i] = d.queue[i].in
		d.busy[list[i]]++
		d.queue[i].in = nil
	}
	d.queue = d.queue[n:]
	return list
}

// writer writes data that have waited long enough, or that take too much room.
func (f *FS) writer() {
	tick := time.NewTicker(f.opts.WriteDelay / 4)
	defer tick.Stop()
	for {
		select {
		case <-f.ctx.Done():
			return
		case <-tick.C:
		case <-f.dirty.kick:
		}
		f.updateClaim()
		for f.ctx.Err() == nil && f.Err() == nil {
			all := f.dirty.ripe()
			list := f.dirty.take(time.Now().Add(-f.opts.WriteDelay), all)
			if len(list) == 0 {
				break
			}
			if all {
				f.dirty.wake() // another one helps
			}
			if err := f.writeList(f.ctx, list); err != nil && f.ctx.Err() == nil {
				f.log.Warn("data not written; retrying", "err", err)
				_ = retry.Sleep(f.ctx, f.opts.WriteDelay)
			}
		}
	}
}

// syncer makes durable what nobody syncs. While nothing changes it writes nothing.
func (f *FS) syncer() {
	for range retry.Every(f.ctx, f.opts.WriteDelay) {
		if f.index.sync() != nil && f.Err() != nil {
			return
		}
	}
}

// writeList writes inodes taken from the dirty list, some at a time.
func (f *FS) writeList(ctx context.Context, list []*inode) error {
	var err error
	for len(list) > 0 {
		job := make([]*inode, 0, len(list))
		bytes := int64(0)
		for len(list) > 0 && bytes < jobBytes {
			in := list[0]
			list = list[1:]
			if len(job) == 0 {
				if e := in.token(ctx); e != nil {
					f.relist(in)
					err = e
					continue
				}
			} else {
				select { // waiting with tokens in hand could last for ever
				case in.flushing <- struct{}{}:
				default:
					f.relist(in)
					continue
				}
			}
			in.mu.Lock()
			in.listed = false
			for _, s := range in.segs {
				bytes += s.pages * pageSize
			}
			in.mu.Unlock()
			job = append(job, in)
		}
		err = errors.Join(err, f.writeOut(ctx, job))
		for _, in := range job {
			<-in.flushing
			f.dirty.written(in)
			f.put(in) // the pin of the list
		}
		f.dirty.eased() // also files that stay in the index give memory back
	}
	return err
}

// relist puts back an inode that was taken from the list.
func (f *FS) relist(in *inode) {
	f.dirty.mu.Lock()
	f.dirty.queue = append(f.dirty.queue, dirtyInode{in, time.Now()})
	f.dirty.mu.Unlock()
	f.dirty.written(in)
}

// written tells that an inode taken from the list was dealt with.
func (d *dirtyList) written(in *inode) {
	d.mu.Lock()
	if d.busy[in]--; d.busy[in] == 0 {
		delete(d.busy, in)
	}
	d.mu.Unlock()
}

// writeAll writes what was dirty when it was called.
func (f *FS) writeAll(ctx context.Context) error {
	for called := time.Now(); ; { // many files in one write, and off the list for the next call
		list := f.dirty.take(called, false)
		if len(list) == 0 {
			return f.writeRest(ctx)
		}
		if err := f.writeList(ctx, list); err != nil {
			return err
		}
	}
}

// writeRest writes each inode that is listed, or that a writer has in hand.
func (f *FS) writeRest(ctx context.Context) error {
	f.dirty.mu.Lock()
	list := make([]*inode, 0, len(f.dirty.queue)+len(f.dirty.busy))
	for _, d := range f.dirty.queue {
		list = append(list, d.in)
	}
	for in := range f.dirty.busy {
		list = append(list, in)
	}
	for _, in := range list {
		in.pins.Add(1)
	}
	f.dirty.mu.Unlock()
	var g errgroup.Group
	g.SetLimit(2 * writers)
	for _, in := range list {
		g.Go(func() error {
			defer f.put(in)
			return f.writeInode(ctx, in)
		})
	}
	return g.Wait()
}

// writeInode writes what an inode has in memory: data, size and times.
func (f *FS) writeInode(ctx context.Context, in *inode) error {
	if err := in.token(ctx); err != nil {
		return err
	}
	defer func() { <-in.flushing }()
	var one [1]*inode
	one[0] = in
	return f.writeOut(ctx, one[:])
}

// piece is a run of pages of a seg on its way to the volume.
type piece struct {
	in      *inode
	s       *seg
	buf     *host.Buffer
	page, n int64
	at      int64 // in the volume
	fresh   bool  // the extents do not have it yet
}

func (p *piece) bytes() []byte {
	first := p.page - p.s.page
	return p.buf.Bytes()[first*pageSize : (first+p.n)*pageSize]
}

// runsOf returns pieces that have a place as the volume takes them.
func runsOf(pieces []piece) []volume.Run {
	runs := make([]volume.Run, len(pieces))
	for i := range runs {
		p := &pieces[i]
		runs[i] = volume.Run{Buf: p.buf, Data: p.bytes(), Off: p.at * pageSize}
	}
	return runs
}

// flight is what writeOut knows of an inode.
type flight struct {
	size  int64 // when its data were taken
	small bool  // it is kept in the index
	err   error
}

// writeOut writes what inodes have in memory to the volume, and then the index.
// The caller holds the token of each.
func (f *FS) writeOut(ctx context.Context, ins []*inode) error {
	_, err := f.writeOrSync(ctx, ins, false)
	return err
}

// writeOrSync is writeOut. With maySync, which is for one inode, it syncs the index too if that
// takes no further write, and reports whether it did.
func (f *FS) writeOrSync(ctx context.Context, ins []*inode, maySync bool) (synced bool, err error) {
	if !f.index.Prepared() && f.index.prepare() != nil {
		return false, f.index.confirm(nil) // only access times can be in memory, and reading needs no space
	}
	epoch := f.epochs.enter()
	var few [8]piece
	pieces := few[:0]
	flights := make([]flight, len(ins))
	fresh := int64(0)
	for i, in := range ins {
		in.mu.Lock()
		flights[i].size, flights[i].small = in.size, f.small(in)
		old := len(pieces)
		pieces, flights[i].err = f.takeOff(in, pieces)
		for j := old; j < len(pieces); j++ {
			if pieces[j].fresh {
				fresh += pieces[j].n
			}
		}
		in.mu.Unlock()
	}
	pieces, err = f.place(pieces, fresh)
	if err == nil && fresh > 0 {
		err = f.room.syncHolds()
	}
	defer f.releasePieces(pieces)
	if err == nil && maySync && flights[0].err == nil {
		if queued := f.queuePages(pieces); queued != nil {
			defer f.epochs.exit(epoch)
			return true, f.commitAndSync(ins[0], flights[0], pieces, queued)
		}
	}
	if err == nil {
		err = storageError(f.send(volume.Admitted(ctx), pieces))
	}
	if errors.Is(err, atoll.ErrNoSpace) {
		f.dirty.refused.Store(time.Now().Add(2 * f.opts.WriteDelay).UnixNano()) // it is tried again before
	} else if err == nil && len(pieces) > 0 {
		f.dirty.refused.Store(0)
	}
	sent := err == nil
	f.epochs.exit(epoch)
	j := 0
	for i, in := range ins {
		from := j
		for j < len(pieces) && pieces[j].in == in {
			j++
		}
		err = errors.Join(err, flights[i].err, f.land(in, flights[i], pieces[from:j], sent && flights[i].err == nil))
	}
	return false, err
}

// releasePieces gives back the memory of pieces that have landed.
func (f *FS) releasePieces(pieces []piece) {
	for _, p := range pieces {
		p.buf.Release()
	}
	if len(pieces) > 0 {
		f.dirty.eased()
		f.updateClaim()
	}
}

// takeOff marks the segs of a locked inode as being written and adds their pieces
// to the list. A small file without extents stays in the index.
func (f *FS) takeOff(in *inode, pieces []piece) ([]piece, error) {
	if in.dead || len(in.segs) == 0 || f.small(in) {
		return pieces, nil
	}
	for _, s := range in.segs {
		s.taken, s.flying = true, true
		for p := s.page; p < s.end(); {
			at, n, err := f.where(in, p, s.end()-p)
			if f.isBucket() { // New pages enter the index together with their stamp (F13).
				at = -1
			}
			if err == nil && at >= 0 && in.rec.flags&flagShared != 0 {
				at, n, err = f.alone(at, n)
			}
			if err != nil {
				return pieces, err
			}
			pieces = append(pieces, piece{in: in, s: s, buf: s.buf.Retain(), page: p, n: n, at: at, fresh: at < 0})
			p += n
		}
	}
	return pieces, nil
}

// small reports whether a file is to be kept in its inode. One that somebody waits for may
// fill a page: there it is always durable after one write to the volume.
func (f *FS) small(in *inode) bool {
	return (in.size <= f.opts.InlineBytes || in.synced && in.size <= pageSize) && in.rec.pages == 0 && in.isReg()
}

// place finds room in the volume for pieces that have none; a piece may become
// several.
func (f *FS) place(pieces []piece, fresh int64) ([]piece, error) {
	if fresh == 0 {
		return pieces, nil
	}
	runs, err := f.room.take(fresh)
	if err != nil {
		return pieces, err
	}
	if len(runs) == 1 {
		at := runs[0].at
		for i := range pieces {
			if p := &pieces[i]; p.fresh {
				p.at = at
				at += p.n
			}
		}
		return pieces, nil
	}
	list := make([]piece, 0, len(pieces)+len(runs))
	for _, p := range pieces {
		for p.fresh && p.n > runs[0].n {
			part := p
			part.n, part.at = runs[0].n, runs[0].at
			part.buf.Retain()
			list = append(list, part)
			p.page, p.n = p.page+part.n, p.n-part.n
			runs = runs[1:]
		}
		if p.fresh {
			p.at = runs[0].at
			runs[0].at += p.n
			if runs[0].n -= p.n; runs[0].n == 0 {
				runs = runs[1:]
			}
		}
		list = append(list, p)
	}
	return list, nil
}

// send writes pieces to the volume, in parallel, and small ones together.
func (f *FS) send(ctx context.Context, pieces []piece) error {
	if len(pieces) == 0 {
		return nil
	}
	if len(pieces) == 1 {
		p := &pieces[0]
		return f.vol.Write(ctx, p.buf, p.bytes(), p.at*pageSize, false)
	}
	// A failure does not cancel the writes under way: their pages are freed when this returns.
	g, going := errgroup.WithContext(ctx)
	g.SetLimit(parallelWrites)
	for len(pieces) > 0 && going.Err() == nil {
		n, size := 1, pieces[0].n
		for n < len(pieces) && size+pieces[n].n <= joinedWrite/pageSize && max(pieces[n-1].n, pieces[n].n) <= smallWrite/pageSize {
			size += pieces[n].n
			n++
		}
		runs := runsOf(pieces[:n])
		g.Go(func() error { return f.vol.WriteRuns(ctx, runs) })
		pieces = pieces[n:]
	}
	if err := g.Wait(); err != nil || len(pieces) == 0 {
		return err
	}
	return ctx.Err()
}

// land enters into the index what was written of an inode, if it was.
func (f *FS) land(in *inode, fl flight, pieces []piece, ok bool) error {
	in.mu.Lock()
	if len(pieces) == 0 && (in.dead || len(in.segs) == 0 && in.size == in.rec.size && !in.attrs) {
		in.mu.Unlock()
		return nil
	}
	b := f.index.batch()
	if !ok || in.dead { // the room goes back, and the data stay in memory
		for _, s := range in.segs {
			s.taken, s.flying = false, false
		}
		for _, p := range pieces {
			if p.fresh && p.at >= 0 {
				f.room.used(b, run{p.at, p.n})
				f.room.free(b, run{p.at, p.n})
			}
		}
	} else {
		b.note(f.record(in, fl, pieces, b))
	}
	err := b.commit()
	if !in.dead && (len(in.segs) > 0 || in.size != in.rec.size || in.attrs && !ok) {
		f.dirty.add(in)
	}
	in.mu.Unlock()
	for _, p := range pieces {
		if p.fresh && p.at >= 0 {
			f.room.settle(run{p.at, p.n})
		}
	}
	return err
}

// record changes a locked inode as its data have been written.
func (f *FS) record(in *inode, fl flight, pieces []piece, b *batch) error {
	if fl.small {
		if f.small(in) { // else it has grown since, and goes the other way next time
			f.keepInline(in)
			in.put(b)
		}
		return nil
	}
	for _, p := range pieces {
		if !p.fresh {
			continue
		}
		r, err := f.region(in, p.page/regionPages)
		if err == nil && (in.rec.flags&flagShared != 0 || f.isBucket()) {
			err = f.cutExtents(in, p.page, p.n, b)
		}
		if err != nil {
			return err
		}
		r.add(p.page, p.n, p.at)
		in.rec.pages += p.n
		f.room.used(b, run{p.at, p.n})
	}
	if len(pieces) > 0 {
		in.inline = nil // its page was among them
	}
	rest := in.segs[:0]
	for _, s := range in.segs {
		if s.flying {
			f.dirty.bytes.Add(-int64(s.buf.Cap()))
			s.buf.Release()
			continue
		}
		if s.taken {
			s.taken = false
			var err error
			if s.fresh, err = f.holes(in, s.page, s.pages); err != nil {
				return err
			}
		}
		rest = append(rest, s)
	}
	clear(in.segs[len(rest):])
	in.segs = rest
	in.rec.size = fl.size
	in.put(b)
	return nil
}

// keepInline moves a small file's bytes from its page in memory to its inode.
func (f *FS) keepInline(in *inode) {
	in.rec.size = in.size
	if len(in.segs) == 0 {
		return
	}
	s := in.segs[0]
	in.inline = append(make([]byte, 0, in.size), s.buf.Bytes()[:in.size]...)
	if in.size == 0 {
		in.inline = nil
	}
	f.dirty.bytes.Add(-int64(s.buf.Cap()))
	s.buf.Release()
	in.segs = in.segs[:0]
}
