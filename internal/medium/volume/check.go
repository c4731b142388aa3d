package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/medium"
)

// counted is a Store that can tell its live counts.
type counted interface {
	// EachLive calls fn with the count of each segment.
	EachLive(fn func(o atoll.Ordinal, blocks int))
	// LiveBytes returns the sum of all counts.
	LiveBytes() int64
}

// keeper is a Store that can keep dead blocks readable, as medium.Medium does.
type keeper interface {
	KeepReadable([]atoll.Ordinal) (release func())
}

// checkBytes is the least memory that a check takes: the leaves that it reads ahead, or its buffer.
const checkBytes = 4 << 20

// ClaimForCheck waits until the checks that run leave some bytes of their share of memory.
func (v *Volume) ClaimForCheck(ctx context.Context, bytes int64) (*budget.Claim, error) {
	claim := v.opts.Memory.Share(budget.Checks).Claim()
	return &claim, progress.From(ctx).Unmetered("waiting for other checks", func() error { return claim.WaitUnbounded(ctx, bytes) })
}

// Verify is Check, and then reads all data from the log, of versions too,
// whatever the cache has. Writes are held up only where it reads at the moment.
func (v *Volume) Verify(ctx context.Context) error {
	if err := v.Check(ctx); err != nil {
		return err
	}
	claim, err := v.ClaimForCheck(ctx, checkBytes)
	if err != nil {
		return err
	}
	defer claim.Release()
	buf := host.Alloc(fan * atoll.BlockSize)
	defer buf.Release()
	st, meter := v.store.State(), progress.From(ctx)
	meter.Step("reading versions", progress.Bytes, 0)
	for i := range st.Versions {
		if err := v.verifyVersion(ctx, st.Versions[i].Number, buf.Bytes()); err != nil {
			return fmt.Errorf("verify version %d of volume %v: %w", st.Versions[i].Number, v.id, err)
		}
	}
	m := v.pages
	m.mu.Lock()
	nodes := len(m.t.top)
	m.mu.Unlock()
	meter.Step("reading data", progress.Bytes, v.Stats().MappedBlocks*atoll.BlockSize)
	for ni := range nodes {
		if err := v.verifyNode(ctx, ni, buf.Bytes()); err != nil {
			return fmt.Errorf("verify volume %v: %w", v.id, err)
		}
	}
	return nil
}

// verifyNode reads the data under one node of the map.
func (v *Volume) verifyNode(ctx context.Context, ni int, buf []byte) error {
	m, first := v.pages, pageNo(ni)<<nodeBits
	if err := v.check("verify", 0, 0, false); err != nil {
		return err
	}
	if pageNo(v.size.Load()/atoll.BlockSize) <= first {
		return nil // made smaller meanwhile
	}
	var used [fan]bool
	err := m.withNode(ctx, uint32(ni), func(nd *node) {
		for k := range used {
			used[k] = nd != nil && (nd.locs[k] != 0 || nd.kids[k] != nil)
		}
	})
	if err != nil {
		return err
	}
	for k, is := range used {
		if !is {
			continue
		}
		if err := v.verifyLeaf(ctx, first+pageNo(k)<<leafBits, buf); err != nil {
			return err
		}
	}
	return nil
}

// verifyLeaf reads the data of one leaf, from page p on.
func (v *Volume) verifyLeaf(ctx context.Context, p pageNo, buf []byte) error {
	r := pageRange{p, p + fan}
	if err := v.locks.lock(ctx, r); err != nil {
		return err
	}
	defer v.locks.unlock(r)
	size := pageNo(v.size.Load() / atoll.BlockSize)
	if p >= size {
		return nil
	}
	var all [fan]atoll.Location
	locs := all[:min(fan, size-p)]
	if err := v.pages.lookup(ctx, p, locs); err != nil {
		return err
	}
	for i := 0; i < len(locs); {
		j := i + 1
		for j < len(locs) && locs[i] != 0 && follows(locs[j-1], locs[j]) {
			j++
		}
		if locs[i] != 0 {
			if err := v.readRun(ctx, p+pageNo(i), buf[:(j-i)*atoll.BlockSize], locs[i:j]); err != nil {
				return err
			}
			progress.From(ctx).Add(progress.Bytes, int64(j-i)*atoll.BlockSize)
		}
		i = j
	}
	return nil
}

// verifyVersion reads the data of a version that its parent does not have,
// beginning anew when one of them is removed meanwhile.
func (v *Volume) verifyVersion(ctx context.Context, number uint64, buf []byte) error {
	if _, view := v.store.(viewStore); view {
		return nil
	}
	for {
		st := v.store.State()
		p := st.Find(number)
		if p == nil {
			return nil
		}
		err := v.verifyBeyond(ctx, p, buf)
		now := v.store.State()
		if q := now.Find(number); err == nil || !moved(err) || q != nil && q.Parent == p.Parent {
			return err
		}
	}
}

// verifyBeyond reads what version p has beyond its parent.
func (v *Volume) verifyBeyond(ctx context.Context, p *medium.Version, buf []byte) error {
	mine, err := v.source(ctx, p.Number)
	if err != nil {
		return err
	}
	parent := none()
	if p.Parent != 0 {
		if parent, err = v.source(ctx, p.Parent); err != nil {
			return err
		}
	}
	w := walk{a: mine, others: []source{parent}, to: ^uint32(0), stop: ctx.Err}
	w.pages = func(li uint32, now *[fan]atoll.Location, was [][fan]atoll.Location) error {
		for i := 0; i < fan; {
			j := i
			for j < fan && now[j] != 0 && now[j] != was[0][j] && (j == i || follows(now[j-1], now[j])) {
				j++
			}
			if j == i {
				i++
				continue
			}
			if err := v.readLog(ctx, pageNo(li)<<leafBits+pageNo(i), buf[:(j-i)*atoll.BlockSize], now[i:j]); err != nil {
				return err
			}
			progress.From(ctx).Add(progress.Bytes, int64(j-i)*atoll.BlockSize)
			i = j
		}
		return nil
	}
	return w.run(ctx)
}

// Check reads the maps of the volume and of all its versions as of one checkpoint, and compares them with one another
// and with the medium's counts. What it finds wrong is ErrCorrupt. Later checkpoints and backups go on meanwhile,
// unless it has to confirm an error that they may have caused.
func (v *Volume) Check(ctx context.Context) error {
	err := v.checkOnce(ctx, false)
	if errors.Is(err, errOvertaken) || errors.Is(err, errUncertain) {
		return v.checkExclusively(ctx)
	}
	return err
}

// checkExclusively is a Check that holds up checkpoints and backups.
func (v *Volume) checkExclusively(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		err := v.checkOnce(ctx, true)
		if attempt == checkAttempts || !errors.Is(err, errUncertain) {
			return err
		}
	}
}

// checkAttempts is how often a check begins while failed writes interrupt it.
const checkAttempts = 3

// errOvertaken ends a check that may have read blocks which were freed meanwhile.
var errOvertaken = errors.New("the volume has changed during the check")

func (v *Volume) checkOnce(ctx context.Context, exclusive bool) error {
	if err := v.check("check", 0, 0, false); err != nil {
		return err
	}
	claim, err := v.ClaimForCheck(ctx, checkBytes+v.expectedBitmaps()*bitmapBytes)
	if err != nil {
		return err
	}
	defer claim.Release()
	progress.From(ctx).Step("checking maps", progress.MapPages, 0)
	c := newChecker(v, claim)
	defer c.unlock()
	if err := c.begin(ctx); err != nil {
		return err
	}
	shared := !exclusive && !v.opts.ReadOnly
	if shared {
		defer c.pin(ctx)()
		c.unlock()
	}
	if err = c.run(ctx); err == nil {
		err = c.compare()
	}
	switch {
	case err == nil:
		return nil
	case shared && moved(err) && c.overtaken():
		return errOvertaken
	}
	return fmt.Errorf("check volume %v: %w", v.id, err)
}

// checker gathers what the maps of a volume reference.
type checker struct {
	v      *Volume
	memory *budget.Claim
	found  ledger // found counts the referenced blocks.
	used   map[atoll.Ordinal]*bitmap
	mapped map[uint64]int64 // pages by version; 0 is the present state

	ledgerBytes int64 // ledgerBytes is the part of memory for found and counts.

	// These fields are the state of the volume at the checkpoint.
	state     medium.State
	root      *rooted
	size      int64
	counts    *ledger // counts is nil if the store has none.
	liveBytes int64

	holdsEvents  bool   // The checker holds up checkpoints and backups.
	holdsWrites  bool   // The checker has the range lock of all pages.
	releasePages func() // releasePages, unless nil, lets the medium free the pages of root.
}

// begin writes a checkpoint and notes its state. Until unlock, no other can change that.
func (c *checker) begin(ctx context.Context) error {
	v := c.v
	if !v.opts.ReadOnly {
		if err := v.lockEvent(ctx, "check"); err != nil {
			return err
		}
		c.holdsEvents = true
		if err := v.Settled(ctx); err != nil {
			return err
		}
	}
	if err := v.locks.lock(ctx, pageRange{0, maxPages}); err != nil {
		return err
	}
	c.holdsWrites = true
	if !v.opts.ReadOnly {
		if err := v.wb.flush(ctx); err != nil {
			return err
		}
		if err := v.checkpointLocked(ctx, nil); err != nil {
			return err
		}
		c.releaseWrites()
		c.root = v.durable.Load()
		if s, ok := v.store.(counted); ok {
			c.counts, c.liveBytes = newLedger(), s.LiveBytes()
			s.EachLive(c.counts.blocks)
			c.ledgerBytes = 2 * c.counts.bytes() // found will be as large.
			c.memory.Set(c.memory.Held() + c.ledgerBytes)
		}
	}
	c.state, c.size = v.store.State(), v.size.Load()
	return nil
}

// pin keeps the versions and the checkpoint's own map pages readable, until release is called.
func (c *checker) pin(ctx context.Context) (release func()) {
	v := c.v
	for i := range c.state.Versions {
		v.hist.hold(c.state.Versions[i].Number, +1)
	}
	if s, ok := v.store.(keeper); ok && c.root != nil {
		parent, segments := v.horizon(&c.state, c.state.CurParent), map[atoll.Ordinal]bool{}
		own := func(_ uint32, loc atoll.Location, birth uint32) bool {
			is := loc.Ordinal() >= v.base && loc != 0 && !parent.page(birth)
			if is {
				segments[loc.Ordinal()] = true
			}
			return is
		}
		w := walk{a: c.present(), to: ^uint32(0), node: own}
		w.leaf = func(li uint32, loc atoll.Location, birth uint32) bool {
			own(li, loc, birth)
			return false
		}
		_ = w.run(ctx) // The check reads these nodes again, and reports their errors.
		c.releasePages = s.KeepReadable(slices.Collect(maps.Keys(segments)))
	}
	return func() {
		c.unpinPages()
		for i := range c.state.Versions {
			v.hist.hold(c.state.Versions[i].Number, -1)
		}
	}
}

func (c *checker) unpinPages() {
	if c.releasePages != nil {
		c.releasePages()
		c.releasePages = nil
		c.v.kickReclaim()
	}
}

// present returns the map of the present state as of the checkpoint.
func (c *checker) present() source {
	if c.root == nil {
		return liveOf(c.v.pages)
	}
	return &rooted{m: c.v.pages, info: c.root.info, tops: c.root.tops}
}

// overtaken reports whether a commit has replaced the root or removed a version since the checkpoint.
func (c *checker) overtaken() bool {
	return c.v.durable.Load() != c.root || slices.ContainsFunc(c.state.Versions, func(p medium.Version) bool { return c.v.gone(p.Number) })
}

func (c *checker) unlock() {
	c.releaseWrites()
	if c.holdsEvents {
		c.v.unlockEvent()
	}
	c.holdsEvents = false
}

func (c *checker) releaseWrites() {
	if c.holdsWrites {
		c.v.locks.unlock(pageRange{0, maxPages})
	}
	c.holdsWrites = false
}

// step runs before each leaf. If checkpoints go on, it gives up the pinned pages once space is short.
// Otherwise it holds writes up again once they need a checkpoint: to free the map's memory, or the blocks that they
// have overwritten. It ends such a check once reads need a checkpoint (V11).
func (c *checker) step(ctx context.Context) error {
	if !c.holdsEvents {
		if c.v.reclaim.short.Load() {
			c.unpinPages()
		}
		return cmp.Or(ctx.Err(), c.v.check("check", 0, 0, false))
	}
	if c.v.uncertain.some.Load() {
		return errUncertain
	}
	needSpace := c.v.reclaim.urgent.Load() != 0 && c.v.checkpointDue()
	if c.holdsWrites || !needSpace && !c.v.pages.crowded() {
		return ctx.Err()
	}
	err := c.v.locks.lock(ctx, pageRange{0, maxPages})
	c.holdsWrites = err == nil
	return err
}

// bitmap has a bit for each block of a segment.
type bitmap [bitmapBytes / 8]uint64

const bitmapBytes = atoll.MaxSegmentBlocks / 8

// maxBitmaps is in how many segments a check looks for blocks that are used twice: 64 MiB.
// An aged volume has millions. In the others it only counts; a read would still refuse such a block for its check bits.
const maxBitmaps = 8192

// expectedBitmaps returns how many bitmaps a check claims before it begins. It counts any further ones without waiting.
func (v *Volume) expectedBitmaps() (n int64) {
	if s, ok := v.store.(counted); ok {
		s.EachLive(func(atoll.Ordinal, int) { n++ })
	}
	return min(n, maxBitmaps)
}

func newChecker(v *Volume, memory *budget.Claim) *checker {
	return &checker{v: v, memory: memory, used: make(map[atoll.Ordinal]*bitmap), mapped: make(map[uint64]int64)}
}

// use notes n blocks at loc, which nothing may use yet. Ancestors' blocks are
// not noted.
func (c *checker) use(loc atoll.Location, n int, what string, idx uint64) error {
	if loc == elsewhere || loc != 0 && loc.Ordinal() < c.v.base {
		return nil
	}
	o := loc.Ordinal()
	used := c.used[o]
	if c.found.count(o) == 0 && len(c.used) < maxBitmaps {
		used = new(bitmap)
		c.used[o] = used
		c.memory.Set(max(c.memory.Held(), checkBytes+c.ledgerBytes+int64(len(c.used))*bitmapBytes))
	}
	c.found.blocks(o, n)
	for b := int(loc.Block()); n > 0; b, n = b+1, n-1 {
		if loc.Ordinal() == 0 || b >= atoll.MaxSegmentBlocks {
			return fmt.Errorf("%s %d points to %v, which does not exist: %w", what, idx, loc, atoll.ErrCorrupt)
		}
		if used == nil {
			continue
		}
		if used[b>>6]&(1<<(b&63)) != 0 {
			return fmt.Errorf("%s %d points to %v, which holds other data: %w", what, idx, loc, atoll.ErrCorrupt)
		}
		used[b>>6] |= 1 << (b & 63)
	}
	return nil
}

// run notes every page, leaf and node of all maps: of each version what its
// parent does not have, which no other may have either.
func (c *checker) run(ctx context.Context) error {
	v, st := c.v, c.state
	if _, view := v.store.(viewStore); view {
		return c.version(ctx, &medium.State{}, 0, 0, c.present(), c.size)
	}
	for i := range st.Versions {
		p := &st.Versions[i]
		r, err := v.source(ctx, p.Number)
		if err == nil && (r.info.Epoch != p.Epoch || r.info.Size != p.Size) {
			err = fmt.Errorf("its root says epoch %d, size %d; the manifest %d, %d: %w", r.info.Epoch, r.info.Size, p.Epoch, p.Size, atoll.ErrCorrupt)
		}
		if err == nil {
			err = c.version(ctx, &st, p.Number, p.Parent, r, p.Size)
		}
		if err == nil && c.mapped[p.Number] != r.info.Mapped {
			err = fmt.Errorf("%d pages are mapped, the root says %d: %w", c.mapped[p.Number], r.info.Mapped, atoll.ErrCorrupt)
		}
		if err != nil {
			return fmt.Errorf("version %d: %w", p.Number, err)
		}
	}
	return c.version(ctx, &st, 0, st.CurParent, c.present(), c.size)
}

// version notes what a version, or the present state, has beyond its parent.
func (c *checker) version(ctx context.Context, st *medium.State, number, parent uint64, mine source, size int64) (err error) {
	from, to := c.v.horizon(st, parent), horizon{^atoll.Location(0), ^uint32(0)}
	if p := st.Find(number); p != nil {
		to = horizon{p.At, p.Epoch}
	}
	above := none()
	if parent != 0 {
		if above, err = c.v.source(ctx, parent); err != nil {
			return err
		}
	}
	young := func(loc atoll.Location, birth uint32, what string, idx uint64) error {
		if loc.Ordinal() >= c.v.base && (from.page(birth) || !to.page(birth)) {
			return fmt.Errorf("%s %d at %v is of epoch %d, after %d and up to %d were expected: %w", what, idx, loc, birth, from.epoch, to.epoch, atoll.ErrCorrupt)
		}
		return nil
	}
	w := walk{a: mine, others: []source{above}, to: ^uint32(0), stop: func() error { return c.step(ctx) }}
	w.node = func(ni uint32, loc atoll.Location, birth uint32) bool {
		if err == nil && loc != 0 && loc != elsewhere {
			err = cmp.Or(c.use(loc, nodeBlocks, "map node", uint64(ni)), young(loc, birth, "map node", uint64(ni)))
		}
		return true
	}
	w.leaf = func(li uint32, loc atoll.Location, birth uint32) bool {
		if err == nil && loc != 0 && loc != elsewhere {
			err = cmp.Or(c.use(loc, 1, "map leaf", uint64(li)), young(loc, birth, "map leaf", uint64(li)))
		}
		return true
	}
	c.mapped[number] = c.mapped[parent]
	if parent == 0 {
		c.mapped[number] = 0
	}
	w.pages = func(li uint32, now *[fan]atoll.Location, was [][fan]atoll.Location) error {
		for s, loc := range now {
			if err := c.page(number, uint64(li)<<leafBits+uint64(s), loc, was[0][s], size, from, to); err != nil {
				return err
			}
		}
		return err
	}
	return cmp.Or(w.run(ctx), err)
}

// page notes one page of a version, which was elsewhere in the parent.
func (c *checker) page(number, page uint64, loc, was atoll.Location, size int64, from, to horizon) error {
	if was != 0 {
		c.mapped[number]--
	}
	if loc == 0 {
		return nil
	}
	c.mapped[number]++
	if int64(page) >= size/atoll.BlockSize {
		return fmt.Errorf("page %d is mapped in a volume of %d pages: %w", page, size/atoll.BlockSize, atoll.ErrCorrupt)
	}
	if loc == was || loc.Ordinal() < c.v.base {
		return nil
	}
	if from.data(loc) || !to.data(loc) {
		return fmt.Errorf("page %d is at %v, expected between %v and %v: %w", page, loc, from.at, to.at, atoll.ErrCorrupt)
	}
	return c.use(loc, 1, "page", page)
}

// compare holds what was found against the counts kept.
func (c *checker) compare() (err error) {
	if c.root != nil && c.root.info.Mapped != c.mapped[0] {
		return fmt.Errorf("%d pages are mapped, the root says %d: %w", c.mapped[0], c.root.info.Mapped, atoll.ErrCorrupt)
	}
	if c.counts == nil {
		return nil
	}
	sum := int64(0)
	c.found.each(func(o atoll.Ordinal, blocks int) {
		sum += int64(blocks) * atoll.BlockSize
		if n := c.counts.count(o); n != blocks && err == nil {
			err = fmt.Errorf("segment %d has %d live blocks, the medium says %d: %w", o, blocks, n, atoll.ErrCorrupt)
		}
	})
	if err == nil && c.liveBytes != sum {
		err = fmt.Errorf("%d bytes are referenced, the medium counts %d: %w", sum, c.liveBytes, atoll.ErrCorrupt)
	}
	return err
}
