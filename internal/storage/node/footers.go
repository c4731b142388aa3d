package node

import (
	"context"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// footerWrite is a request to write a footer.
type footerWrite struct {
	looseWrite
	foot *segment.Footer
}

// writeFooter writes a footer durably, together with the others that are asked for meanwhile.
// When the segment is cut, the fields that come from the last batch are read from its header.
func (n *Node) writeFooter(ctx context.Context, s *seg, foot *segment.Footer) error {
	h, err := n.handles.acquire(s.id)
	if err != nil {
		return err
	}
	defer n.handles.release(h)
	if err := n.cutFooter(s, h.file, foot); err != nil {
		return err
	}
	w := &footerWrite{foot: foot}
	w.file, w.off, w.bytes = h.file, foot.Length.Bytes(), foot.Blocks().Bytes()
	if err := n.footers.do(ctx, w); err != nil {
		return err
	}
	if w.err != nil {
		return n.writeFailed(s, w.err)
	}
	return nil
}

// writeFooters writes the footers, and then flushes all.
func (n *Node) writeFooters(list []*footerWrite) {
	if len(list) == 1 {
		list[0].write(true)
		return
	}
	var writes host.Queue
	for _, w := range list {
		writes.Go(func() { w.write(false) })
	}
	writes.Wait()
	var loose []*looseWrite
	for _, w := range list {
		if w.err == nil {
			w.shared = n.sharedFlush && w.file.Direct()
			loose = append(loose, &w.looseWrite)
		}
	}
	flushWrites(loose)
}

func (w *footerWrite) write(durable bool) {
	buf := host.Alloc(int(w.bytes))
	defer buf.Release()
	w.foot.Encode(buf.Bytes())
	w.err = w.file.WriteVec([][]byte{buf.Bytes()}, w.off, durable)
}
