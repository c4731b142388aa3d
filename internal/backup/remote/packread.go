package remote

import (
	"context"
	"crypto/cipher"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// tableGuess is how much of a pack is read in the hope that it includes the table.
	tableGuess = 16 << 10
	// spanBytes bounds one read of frames, and spanGap the unneeded frames that it may bridge.
	spanBytes = 4 << 20
	spanGap   = 2
)

// piece is consecutive pages in memory.
type piece struct {
	page, slot uint64
	data       []byte
}

// packReader reads one pack after another in the same memory.
type packReader struct {
	remote   *Remote
	medium   mediumDir
	progress *meter
	span     []byte
	pages    []byte
}

// openPack is a generation whose table has been read.
type openPack struct {
	*packTable
	name   string
	start  int // start is the offset of the first frame.
	cipher cipher.AEAD
}

func (r *Remote) openPack(ctx context.Context, m mediumDir, id packID, name string) (*openPack, error) {
	body, size, err := r.getEnvelope(ctx, kindPack, name, m.packName(id), tableGuess)
	if err != nil {
		return nil, err
	}
	p := &openPack{name: name, start: size}
	if p.packTable, err = decodeTable(body); err == nil {
		p.cipher, err = r.sealer.frameCipher(p.packTable)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return p, nil
}

// size returns how many bytes the object should have.
func (p *openPack) size() int64 {
	size := p.start
	for _, f := range p.frames {
		size += f.length
	}
	return int64(size)
}

// slots returns the slots that a generation has.
func (p *openPack) slots() (s slotSet) {
	for _, e := range p.extents {
		if !e.hole() {
			s.add(e)
		}
	}
	return s
}

// generations lists the objects of a pack, the oldest first.
func (r *Remote) generations(ctx context.Context, m mediumDir, id packID) ([]generation, error) {
	var list []generation
	err := r.store.List(ctx, m.packName(id), "", func(o objstore.Object) bool {
		if g, ok := m.parseGeneration(o); ok {
			list = append(list, g)
		}
		return len(list) < packPages
	})
	return list, err
}

// read passes the wanted pages of a pack to fn, a frame at a time, from any generation that has
// them. It follows a prune that replaces the pack meanwhile. Errors of fn are returned as they are.
func (pr *packReader) read(ctx context.Context, id packID, want slotSet, fn func([]piece) error) error {
	return pr.readSlots(ctx, id, &want, fn)
}

// readSlots is read, and leaves in want the slots that it could not read.
func (pr *packReader) readSlots(ctx context.Context, id packID, want *slotSet, fn func([]piece) error) error {
	var failed error
	deliver := func(pieces []piece) error {
		failed = fn(pieces)
		return failed
	}
	var problem error
	tries := map[string]int{}
	for name := pr.medium.packName(id); name != ""; {
		p, err := pr.remote.openPack(ctx, pr.medium, id, name)
		if err == nil {
			err = pr.readFrom(ctx, p, want, deliver)
		}
		if err == nil && want.count() > 0 {
			err = fmt.Errorf("read %s: %d pages are missing: %w", name, want.count(), atoll.ErrCorrupt)
		}
		if failed != nil || !isDamage(err) {
			return err
		}
		if problem == nil || errors.Is(err, atoll.ErrCorrupt) {
			problem = err
		}
		tries[name]++
		if name, err = pr.nextGeneration(ctx, id, tries); err != nil {
			return err
		}
	}
	return asDamage(problem, pr.medium.packDamage(id))
}

// nextGeneration returns the newest object of a pack that has not failed twice, or "".
func (pr *packReader) nextGeneration(ctx context.Context, id packID, tries map[string]int) (string, error) {
	for range 2 { // A directory's listing can miss both names while one replaces the other.
		list, err := pr.remote.generations(ctx, pr.medium, id)
		if err != nil {
			return "", err
		}
		for _, g := range slices.Backward(list) {
			if tries[g.Name] < 2 && len(tries) < packPages {
				return g.Name, nil
			}
		}
	}
	return "", nil
}

// readFrom passes on the wanted pages that one generation has, and removes them from want.
// It reports a damaged frame only after it has passed on the others.
func (pr *packReader) readFrom(ctx context.Context, p *openPack, want *slotSet, fn func([]piece) error) error {
	var damage error
	byFrame := p.locate(want)
	for first := 0; first < len(byFrame); first++ {
		if len(byFrame[first]) == 0 {
			continue
		}
		base, last := p.frames[first].offset, first
		for i := first + 1; i < len(byFrame) && i-last <= spanGap+1 && p.frames[i].offset+p.frames[i].length-base <= spanBytes; i++ {
			if len(byFrame[i]) > 0 {
				last = i
			}
		}
		length := p.frames[last].offset + p.frames[last].length - base
		if cap(pr.span) < length {
			pr.span = make([]byte, min(2*length, spanBytes))
		}
		n, _, err := pr.remote.store.Get(ctx, p.name, int64(p.start+base), pr.span[:length])
		if err != nil {
			return err
		}
		pr.progress.add(Progress{Transferred: int64(n)})
		for i := first; i <= last; i++ {
			if len(byFrame[i]) == 0 {
				continue
			}
			from := p.frames[i].offset - base
			if from+p.frames[i].length > n {
				return fmt.Errorf("read %s: it is cut short: %w", p.name, atoll.ErrCorrupt)
			}
			if data, err := pr.decode(p, i, pr.span[from:][:p.frames[i].length]); err != nil {
				damage = fmt.Errorf("read %s: frame %d: %v: %w", p.name, i, err, atoll.ErrCorrupt)
			} else if err := fn(takePieces(data, byFrame[i], want)); err != nil {
				return err
			}
		}
		first = last
	}
	return damage
}

// wantedPages are consecutive pages within a frame.
type wantedPages struct {
	extent
	position int // position is the index of the first page in the frame.
}

// locate returns the wanted pages of each frame.
func (p *openPack) locate(want *slotSet) [][]wantedPages {
	byFrame := make([][]wantedPages, len(p.frames))
	position := 0
	for _, e := range p.extents {
		for ; !e.hole() && e.count > 0; position++ {
			page, list := e.cut(1), &byFrame[position/framePages]
			if want.has(page.slot) && (len(*list) == 0 || !(*list)[len(*list)-1].extend(page)) {
				*list = append(*list, wantedPages{page, position % framePages})
			}
		}
	}
	return byFrame
}

// takePieces returns the wanted pages of a frame, and removes them from want.
func takePieces(data []byte, wanted []wantedPages, want *slotSet) []piece {
	pieces := make([]piece, len(wanted))
	for i, w := range wanted {
		pieces[i] = piece{w.page, w.slot, data[w.position*PageSize:][:w.bytes()]}
		for slot := w.slot; slot < w.slot+w.count; slot++ {
			want[slot/64] &^= 1 << (slot % 64)
		}
	}
	return pieces
}

// decode returns the pages of a frame, and overwrites stored.
func (pr *packReader) decode(p *openPack, number int, stored []byte) (_ []byte, err error) {
	if checksum(stored) != p.frames[number].checksum {
		return nil, errors.New("bad checksum")
	}
	if p.cipher != nil {
		if stored, err = p.cipher.Open(stored[:0], frameNonce(number), stored, nil); err != nil {
			return nil, err
		}
	}
	size := min(framePages, p.pages-number*framePages) * PageSize
	if len(stored) == size {
		return stored, nil
	}
	if pr.pages == nil {
		pr.pages = make([]byte, frameBytes+64) // zstd is faster with spare capacity after its output.
	}
	data, err := pr.remote.decoder.DecodeAll(stored, pr.pages[:0])
	if err == nil && len(data) != size {
		err = errors.New("wrong length")
	}
	return data, err
}
