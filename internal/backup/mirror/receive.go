package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	// maxReceivers is how many media a server receives concurrently, if its memory allows.
	maxReceivers = 3
	// receiveBytes is the memory of one receiver: a message as it came, as it was decoded, and in the log.
	receiveBytes = 3 * batchBytes
	// sendBytes is what a sender holds: the pages, and the message that is made of them.
	sendBytes = 2 * batchBytes
	// receiveTime is how long one step receives. Then it records its progress and yields to other steps.
	receiveTime = 15 * time.Second
)

// receiversIn returns how many receivers fit into a memory share. They leave enough for a sender,
// so two clusters that follow each other cannot block each other.
func receiversIn(share int64) int64 { return min(max((share-sendBytes)/receiveBytes, 1), maxReceivers) }

// receive writes part of the pending snapshot to a medium, and makes its version once it has all.
func (g *Manager) receive(ctx context.Context, m catalog.Mirror, index int, o *mediaset.Handle) error {
	pending := *m.Pending
	claim := g.opts.Memory.Share(budget.Mirrors).Claim()
	defer claim.Release()
	if err := claim.Wait(ctx, receiveBytes); err != nil {
		return err
	}
	ctx, stop := g.while(ctx, m, func(now catalog.Mirror) bool { return pendingID(now) == pending.ID })
	defer stop()
	p, err := g.dialer.peerOf(m)
	if err != nil {
		return err
	}
	defer p.close()
	if paid, err := p.pace(ctx, 0, oneStep()); !paid {
		return err
	}

	// An earlier primary must not record progress after this one has discarded its pages (MR6).
	at, err := g.changeProgress(ctx, m, index, o.Medium().Epoch(), func(*catalog.MirrorProgress) {})
	if err != nil {
		return err
	}
	versions := g.newCopier(m, index, o, p)
	if at.Offset == 0 && !m.Full { // Otherwise the working state has a part of the snapshot, or no base is trusted.
		handled, err := versions.beforeSnapshot(ctx)
		if at.Bytes += versions.received; versions.received > 0 {
			_, saved := g.changeProgress(ctx, m, index, at.Epoch, func(p *catalog.MirrorProgress) { *p = at })
			err = cmp.Or(err, saved)
		}
		if handled || err != nil {
			return err
		}
	}
	return g.receiveFromBase(ctx, m, index, o, p, at, snapshotOptions(m, versions.complete))
}

// snapshotOptions describes the version of a follower's pending snapshot.
func snapshotOptions(m catalog.Mirror, complete bool) volume.BackupOptions {
	props := map[string]string{ingest.PropMirrorSnapshot: m.Pending.ID}
	if !complete {
		props[propIncomplete] = "true"
	}
	return volume.BackupOptions{Memo: memo(m), Protected: true, Flags: medium.FlagInternal, Props: props}
}

// receiveFromBase is receive for the differences from the pending snapshot's base, which have arrived up to at.
func (g *Manager) receiveFromBase(ctx context.Context, m catalog.Mirror, index int, o *mediaset.Handle, p *peer, at catalog.MirrorProgress, opts volume.BackupOptions) error {
	pending := *m.Pending
	in, err := p.openPages(ctx, &atollv1.GetMirrorPagesRequest{Name: m.Name, Id: m.ID, Index: int32(index), Snapshot: pending.ID, Base: pending.Base, Offset: at.Offset})
	if err != nil {
		return err
	}
	defer in.close()
	base := m.VersionOf(m.Snapshot(pending.Base), o.ID())
	if base == 0 && pending.Base != "" {
		return fmt.Errorf("mirror %q no longer has snapshot %s: %w", m.Name, pending.Base, atoll.ErrConflict)
	}
	if err := dropPartialsOf(ctx, o, pending.ID); err != nil {
		return err
	}
	if err := markOverwritten(ctx, o, base); err != nil {
		return err
	}
	w, err := ingest.WritePages(ctx, g.media, o.Medium().Info(), in.layout, ingest.WriteOptions{Base: base, Resume: at.Offset > 0})
	if err != nil {
		return err
	}
	defer w.Abort()
	done, err := in.copyTo(ctx, w, &at, oneStep())

	// What has arrived is kept, also if the stream broke.
	saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), mediaset.CloseTimeout)
	defer cancel()
	saved := w.Flush(saving)
	if saved == nil && at.Offset > 0 {
		_, saved = g.changeProgress(saving, m, index, at.Epoch, func(p *catalog.MirrorProgress) { *p = at })
	}
	if err != nil || saved != nil || !done {
		return cmp.Or(err, saved)
	}
	_, err = w.Commit(ctx, opts)
	return err
}

// while returns a context that ends when a mirror's record no longer meets a condition, so that a
// promotion need not wait for a transfer that hangs.
func (g *Manager) while(ctx context.Context, m catalog.Mirror, holds func(catalog.Mirror) bool) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			changed := g.cat.Changed()
			if !holds(g.cat.State().Mirrors[m.Name]) { // The cached state may lag, so the record decides.
				if now, err := g.cat.Mirror(ctx, m.Name); err == nil && !holds(now) {
					cancel()
				}
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}()
	return ctx, func() { cancel(); <-ended }
}

// changeProgress changes a medium's progress with the pending snapshot of m, on behalf of its primary of an epoch.
func (g *Manager) changeProgress(ctx context.Context, m catalog.Mirror, index int, epoch atoll.Epoch, change func(*catalog.MirrorProgress)) (out catalog.MirrorProgress, err error) {
	_, err = g.cat.UpdateMirror(ctx, m, func(now *catalog.Mirror) error {
		if err := requirePending(*now, m.Pending.ID); err != nil {
			return err
		}
		if now.Pending.Base != m.Pending.Base || index >= len(now.Pending.Progress) {
			return fmt.Errorf("mirror %q has another base: %w", m.Name, atoll.ErrConflict)
		}
		p := &now.Pending.Progress[index]
		if p.Epoch > epoch {
			return fmt.Errorf("another server receives medium %v: %w", m.Media[index], atoll.ErrFenced)
		}
		p.Epoch = epoch
		change(p)
		out = *p
		return nil
	})
	return out, err
}

// pageStream is the pages of one medium as they come from the other cluster.
type pageStream struct {
	peer   *peer
	stream api.Stream[atollv1.GetMirrorPagesResponse]
	cancel context.CancelFunc
	layout ingest.Layout
}

// openPages starts a stream and reads its layout.
func (p *peer) openPages(ctx context.Context, q *atollv1.GetMirrorPagesRequest) (*pageStream, error) {
	in := &pageStream{peer: p}
	err := p.try(ctx, func(c *api.Client) error {
		var streaming context.Context
		streaming, in.cancel = context.WithCancel(ctx)
		stalled := time.AfterFunc(callLimit, in.cancel)
		stream, err := c.Mirrors.GetMirrorPages(streaming, q)
		if err == nil {
			in.stream = stream
		}
		if !stalled.Stop() {
			err = errStalled
		}
		var first *atollv1.GetMirrorPagesResponse
		if err == nil {
			first, err = in.next()
		}
		if err != nil {
			in.close()
			return err
		}
		in.layout = layoutOf(first.Layout)
		return nil
	})
	return in, err
}

var errStalled = fmt.Errorf("no pages have come for %v: %w", api.MirrorStall, atoll.ErrTimeout)

// next returns the next message. The stream has no end before the one with done.
func (in *pageStream) next() (*atollv1.GetMirrorPagesResponse, error) {
	stalled := time.AfterFunc(api.MirrorStall, in.cancel)
	m, err := in.stream.Receive()
	switch {
	case !stalled.Stop():
		return nil, errStalled
	case err == nil:
		return m, nil
	case api.KindName(err) == "INTERNAL": // The end of the stream has no kind, even within a message.
		err = fmt.Errorf("the pages end early: %v: %w", err, atoll.ErrUnreachable)
	}
	return nil, err
}

func (in *pageStream) close() {
	in.cancel()
	if in.stream != nil {
		_ = in.stream.Close() // Nothing more is expected from the stream.
	}
}

// oneStep returns a function that is true for receiveTime.
func oneStep() func() bool {
	begun := time.Now()
	return func() bool { return time.Since(begun) < receiveTime }
}

// copyTo writes a batch of the stream's pages, and others while more is true. It advances at past those that are written.
func (in *pageStream) copyTo(ctx context.Context, w *ingest.PageWriter, at *catalog.MirrorProgress, more func() bool) (done bool, err error) {
	for first := true; first || more(); first = false {
		batch, err := in.next()
		var end int64
		if err == nil {
			end, err = checkBatch(batch, at.Offset, in.layout.Size)
		}
		if err != nil {
			return false, in.peer.named(err)
		}
		if _, err := in.peer.pace(ctx, len(batch.Data), more); err != nil {
			return false, err
		}
		err = eachExtent(batch, func(e *atollv1.Extent, data []byte) error {
			if e.Zero {
				return w.Zero(ctx, e.Offset, e.Length)
			}
			return w.WriteAt(ctx, data, e.Offset)
		})
		if errors.Is(err, atoll.ErrNoSpace) {
			err = api.WithHint(err, `free space in this cluster or raise the quota, and the mirror resumes; or delete data or versions at the source, since copies of versions take space too, and run "atoll mirror sync" with --restart`)
		}
		if err != nil {
			return false, err
		}
		at.Offset, at.Bytes = end, at.Bytes+int64(len(batch.Data))
		if batch.Done {
			return true, nil
		}
	}
	return false, nil
}

// checkBatch checks that a message has whole pages in ascending order, between from and size, and
// exactly their data. It returns where they end.
func checkBatch(batch *atollv1.GetMirrorPagesResponse, from, size int64) (end int64, err error) {
	noProgress := len(batch.Extents) == 0 && !batch.Done
	if len(batch.Extents) > batchExtents || len(batch.Data) > batchBytes || noProgress {
		return 0, fmt.Errorf("a message of %d extents and %d bytes: want 1 to %d and at most %d: %w", len(batch.Extents), len(batch.Data), batchExtents, batchBytes, atoll.ErrInvalid)
	}
	var data int64
	for _, e := range batch.Extents {
		if e.Offset < from || e.Offset > size || e.Length <= 0 || e.Length > size-e.Offset || (e.Offset|e.Length)%atoll.BlockSize != 0 {
			return 0, fmt.Errorf("an extent of %d bytes at %d: want whole pages between %d and %d: %w", e.Length, e.Offset, from, size, atoll.ErrInvalid)
		}
		from = e.Offset + e.Length
		if !e.Zero {
			data += e.Length
		}
	}
	if data != int64(len(batch.Data)) {
		return 0, fmt.Errorf("%d bytes of data for extents of %d: %w", len(batch.Data), data, atoll.ErrInvalid)
	}
	return from, nil
}
