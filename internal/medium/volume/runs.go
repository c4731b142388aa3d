package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// Run is whole pages, which lie in Buf, and their place in a volume.
type Run struct {
	Buf  *host.Buffer
	Data []byte
	Off  int64
}

func (r *Run) pages() pageRange { return span(r.Off, int64(len(r.Data))) }

// WriteRuns writes runs that do not overlap, as Write does each, and sorts the list. They
// share entries of the log, so that many small ones cost little more than a large one.
func (v *Volume) WriteRuns(ctx context.Context, list []Run) error {
	slices.SortFunc(list, func(a, b Run) int { return cmp.Compare(a.Off, b.Off) })
	for len(list) > 0 {
		n, blocks := 0, 0
		for n < len(list) && segment.Fits(n+1, blocks+len(list[n].Data)/atoll.BlockSize) {
			blocks += len(list[n].Data) / atoll.BlockSize
			n++
		}
		alone := n < 2 || v.wb != nil || v.opts.DetectZeros
		if !alone {
			done, err := v.writeShared(ctx, list[:n])
			if err != nil {
				return fmt.Errorf("write %d runs from %d on: %w", n, list[0].Off, err)
			}
			alone = !done
		}
		n = max(n, 1)
		for i := 0; alone && i < n; i++ {
			if err := v.Write(ctx, list[i].Buf, list[i].Data, list[i].Off, false); err != nil {
				return err
			}
		}
		list = list[n:]
	}
	return nil
}

// writeShared writes runs as one entry; false if others have some of the pages in hand.
func (v *Volume) writeShared(ctx context.Context, list []Run) (done bool, err error) {
	parts, n := make([]pageRange, len(list)), int64(0)
	for i := range list {
		r := &list[i]
		if err := v.check("write", r.Off, int64(len(r.Data)), true); err != nil {
			return false, err
		}
		if r.Buf == nil || len(r.Data) == 0 || r.Off%atoll.BlockSize != 0 || len(r.Data)%atoll.BlockSize != 0 ||
			i > 0 && r.Off < list[i-1].Off+int64(len(list[i-1].Data)) {
			return false, fmt.Errorf("no whole pages of their own: %w", atoll.ErrInvalid)
		}
		parts[i] = r.pages()
		n += int64(len(r.Data))
	}
	if !admitted(ctx) {
		if err := v.Admit(ctx, n); err != nil {
			return false, err
		}
	}
	begun := time.Now()
	all, ok := v.locks.try(parts)
	if !ok {
		return false, nil
	}
	defer v.locks.unlock(all)
	write := func() error { return v.logShared(ctx, list, parts) }
	if err = write(); errors.Is(err, atoll.ErrNoSpace) {
		err = v.untilSpace(ctx, err, write)
	}
	if err != nil {
		return false, err
	}
	v.stats.writes.Add(int64(len(list)))
	v.stats.writeBytes.Add(n)
	v.opts.Background.Note(qos.OfWrite, int(n), time.Since(begun))
	return true, v.serving(ctx, "write")
}

// logShared is logRun for several runs. Their pages are locked.
func (v *Volume) logShared(ctx context.Context, list []Run, parts []pageRange) error {
	gen, err := v.enterAll(ctx, &v.gate, parts, anyEra)
	if err != nil {
		return err
	}
	defer v.gate.exit(gen)
	op := v.ops.Get().(*logOp)
	for i := range list {
		r := &list[i]
		op.entry.Add(segment.Record{Kind: kindData, Blocks: uint16(len(r.Data) / atoll.BlockSize), Key: uint64(parts[i].from)}, r.Buf, r.Data)
	}
	if err := v.outcome(ctx, op.entry, v.store.Append(ctx, catalog.Hot, op.entry), parts...); err != nil {
		return err // op is still the writer's, perhaps: it is not used again
	}
	o, b, block := op.entry.Seg().Ordinal, op.entry.Block(0), 0
	for _, r := range parts {
		first := block
		for p := r.from; p < r.to; p++ {
			op.locs[block] = v.pages.location(o, b+atoll.BlockNo(block), op.entry.CRC(block), uint64(p))
			block++
		}
		v.pages.put(r.from, op.locs[first:block])
	}
	v.logged(block)
	op.entry.Reset()
	v.ops.Put(op)
	return nil
}
