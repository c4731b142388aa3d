package remote

import (
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/base/host"
)

// BulkSink is a Sink that can do better with many large writes at once than with one frame after the other.
type BulkSink interface {
	Sink
	// PrefersBulk reports whether that is so now.
	PrefersBulk() bool
	// WriteBuffer is WriteAt for pages that lie in b, which it may retain. They do not change afterwards.
	WriteBuffer(ctx context.Context, b *host.Buffer, p []byte, off int64) error
}

// bulkPiece is the size of a write to a BulkSink. All those of a full pack are under way at once.
const bulkPiece = 1 << 20

// restorePack writes the wanted pages of a pack, and leaves in want those that it could not read.
func (r *restorer) restorePack(ctx context.Context, reader *packReader, id packID, want *slotSet) error {
	sink, ok := r.dst.(BulkSink)
	if !ok || !sink.PrefersBulk() {
		return reader.readSlots(ctx, id, want, func(pieces []piece) error {
			return forEach(ctx, pieceRequests, pieces, r.write)
		})
	}
	buf := host.Alloc(packPages * PageSize) // A restore has no other use for this part of workerMemory.
	defer buf.Release()
	free := buf.Bytes()
	var joined []piece
	unread := reader.readSlots(ctx, id, want, func(pieces []piece) error {
		for _, p := range pieces {
			if err := r.checkEnd(p); err != nil {
				return err
			}
			n := copy(free, p.data)
			joined, free = appendPiece(joined, piece{page: p.page, data: free[:n]}), free[n:]
		}
		return nil
	})
	if unread != nil && damageOf(unread) == nil {
		return unread
	}
	var writes []piece
	for _, p := range joined {
		for part := range slices.Chunk(p.data, bulkPiece) {
			writes, p.page = append(writes, piece{page: p.page, data: part}), p.page+uint64(len(part)/PageSize)
		}
	}
	err := forEach(ctx, 2*pieceRequests, writes, func(ctx context.Context, p piece) error {
		return sink.WriteBuffer(ctx, buf, p.data, int64(p.page)*PageSize)
	})
	if err != nil {
		return err
	}
	return unread
}

// appendPiece adds a piece that follows the last one in memory, and joins the two if their pages follow each other too.
func appendPiece(list []piece, p piece) []piece {
	if n := len(list); n > 0 && list[n-1].page+uint64(len(list[n-1].data)/PageSize) == p.page {
		list[n-1].data = list[n-1].data[:len(list[n-1].data)+len(p.data)]
		return list
	}
	return append(list, p)
}
