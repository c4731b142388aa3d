package cluster

import (
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// inspect opens a copy of the disk as a node of its own, and lists its segments.
func (d *disk) inspect(look func(*node.Node, []wire.SegmentInfo)) {
	w, files := d.machine.w, d.files.Clone()
	id, err := node.ReadIdentity(files)
	w.must("read the identity of "+d.String(), err)
	n, err := node.Open(node.Options{FS: files, Cluster: id.Cluster, Node: id.Node, NoPrewrite: true, Log: slog.New(slog.DiscardHandler)})
	w.must("open a copy of "+d.String(), err)
	defer n.Abort()
	list, err := n.List(w.ctx, atoll.SegmentID{}, 1<<20)
	w.must("list a copy of "+d.String(), err)
	look(n, list)
}

// blockSums returns the checksum of each block of a replica, and none for a shard.
func (w *world) blockSums(n *node.Node, seg atoll.SegmentID) (sums []uint32, err error) {
	for {
		buf, err := n.Fetch(w.ctx, seg, atoll.BlockNo(len(sums)), 1<<20)
		if err != nil {
			return nil, err
		}
		done := len(buf.Bytes()) == 0 || len(sums) == 0 && isShard(buf.Bytes())
		for block := range slices.Chunk(buf.Bytes(), atoll.BlockSize) {
			if !done {
				sums = append(sums, crc32.ChecksumIEEE(block))
			}
		}
		buf.Release()
		if done {
			return sums, nil
		}
	}
}

func isShard(batches []byte) bool {
	h, err := segment.ParseHeader(batches)
	if err != nil {
		return false
	}
	_, _, shard, _ := segment.ParseShard(h)
	return shard
}

// compareReplicas demands that the sealed replicas of each segment have the same blocks. One may be
// longer, since the length in the catalog overrides its own. The error lists those that are damaged.
func (w *world) compareReplicas() (damage error) {
	longest := map[atoll.SegmentID][]uint32{}
	for _, d := range w.disks() {
		d.inspect(func(n *node.Node, list []wire.SegmentInfo) {
			for _, s := range filter(list, func(s wire.SegmentInfo) bool { return s.Sealed }) {
				sums, err := w.blockSums(n, s.Seg)
				if err != nil {
					damage = errors.Join(damage, fmt.Errorf("%v: %w", d, err))
				}
				other := longest[s.Seg]
				common := min(len(sums), len(other))
				if !slices.Equal(sums[:common], other[:common]) {
					w.failf("segment %v on %v differs from another replica", s.Seg, d)
				}
				if len(sums) > len(other) {
					longest[s.Seg] = sums
				}
			}
		})
	}
	return damage
}

// damageAnywhere changes a few bytes of one of the disk's segments, be they data, a header or a footer.
// As often as not it takes the last blocks of a segment that is being written.
func (d *disk) damageAnywhere() {
	w := d.machine.w
	d.inspect(func(_ *node.Node, list []wire.SegmentInfo) {
		list = filter(list, func(s wire.SegmentInfo) bool { return s.Length > 0 })
		if len(list) == 0 {
			return
		}
		s := pick(w, list...)
		block := w.rng.Int64N(int64(s.Length) + 1)
		open := filter(list, func(s wire.SegmentInfo) bool { return !s.Sealed })
		if len(open) > 0 && w.oneIn(2) {
			s = pick(w, open...)
			block = max(0, int64(s.Length)-1-w.rng.Int64N(6))
		}
		name, off := fmt.Sprintf("%s/%v.seg", node.SegmentsDir, s.Seg), block*atoll.BlockSize+w.rng.Int64N(atoll.BlockSize-stampSize)
		w.logf("%v rots in %s at %d: %v", d, name, off, d.files.Corrupt(name, off, stampSize))
	})
}
