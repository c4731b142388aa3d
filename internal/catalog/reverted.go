package catalog

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ErrDiverged is the error of a disk that is newer than the catalog, if media have been opened without it since the catalog
// went back. Both histories may then have used the same segment names, so they cannot be merged.
var ErrDiverged = fmt.Errorf("the cluster went back in time and has continued without this disk's newer data: %w", atoll.ErrIdentity)

// MarkReverted treats the catalog as restored from a backup, because a node's disk is newer. The disk last saw the given
// generation. It does nothing if the catalog is marked already, and returns ErrDiverged if it is too late.
func (c *Reconciler) MarkReverted(ctx context.Context, id atoll.NodeID, generation int64) error {
	err := retryRaces(func() error { return c.tryMarkReverted(ctx, id, generation) })
	if err == atoll.ErrConflict {
		return fmt.Errorf("record that the metadata went back in time: %w", err)
	}
	return err
}

// tryMarkReverted returns errRaced if the catalog has changed meanwhile.
func (c *Reconciler) tryMarkReverted(ctx context.Context, id atoll.NodeID, generation int64) error {
	stored, v, err := c.reload(ctx)
	if err != nil {
		return err
	}
	if v.Restored != nil || v.Generation > generation {
		return nil
	}
	lastHead, lastRecord, err := c.lastMediaChanges(ctx)
	if err != nil {
		return err
	}
	if v.continuedWithout(id, lastHead) {
		return ErrDiverged
	}
	ctx, done := bound(ctx)
	defer done()
	if err := c.dropShortLived(ctx); err != nil {
		return err
	}
	w := c.mark()
	marker := Restored{Taken: v.lastKnownTime(id), Rev: lastRecord, Generation: v.Generation, At: now(), Reverted: true}
	t := Txn{
		If: []Cmp{{Key: keyRestored}, {Key: keyGeneration, Rev: stored.kvs[keyGeneration].Mod}},
		Then: []Op{
			{Key: keyRestored, Value: encode(w, marker)},
			{Key: keyAccessPause, Value: encode(w, AccessPause{Taken: marker.Taken})},
			{Key: keyGeneration, Value: encode(w, max(generation+1, now().UnixMilli()))},
		},
		Read: []string{keyGeneration},
	}
	if err := c.skipNumbers(ctx, w, &t); err != nil {
		return err
	}
	_, err = c.apply(ctx, w, t)
	return err
}

// lastKnownTime estimates the time to which the catalog has gone back, by what it knows of a node whose disk is newer.
func (s *State) lastKnownTime(id atoll.NodeID) time.Time {
	return cmp.Or(s.Nodes[id].Counter.At, s.Nodes[id].Created, s.Cluster.Created)
}

// continuedWithout reports whether media may have been opened from other disks while a node was absent. lastHead is the
// revision at which a head last changed.
func (s *State) continuedWithout(id atoll.NodeID, lastHead int64) bool {
	absentSince := s.firstNodeChangeSince(id)
	if absentSince == 0 || lastHead < absentSince {
		return false
	}
	for _, other := range s.Nodes {
		// A node without a counter is served by an older release, and proves nothing.
		if other.ID != id && other.Counter.Rev != 0 && (other.Counter.Rev > absentSince || other.Up && other.Rev >= absentSince) {
			return true
		}
	}
	return false
}

// lastMediaChanges returns the revisions at which any head and any medium's record last changed.
func (c *Reconciler) lastMediaChanges(ctx context.Context) (head, record int64, err error) {
	for _, prefix := range []string{headPrefix, recordPrefix} {
		_, err = c.walk(ctx, Scan{Prefix: prefix}, false, func(page []KeyValue) error {
			for _, kv := range page {
				if strings.HasPrefix(kv.Key, headPrefix) {
					head = max(head, kv.Mod)
				} else {
					record = max(record, kv.Mod)
				}
			}
			return nil
		})
		if err != nil {
			return 0, 0, err
		}
	}
	return head, record, nil
}

// skipNumbers makes a transaction advance the numbers that Load advances.
func (c *Reconciler) skipNumbers(ctx context.Context, w string, t *Txn) error {
	got, err := c.read(ctx, keyLastNode, keyLastSet, keyLastEntry)
	if err != nil {
		return err
	}
	for _, kv := range got {
		var last uint64
		if kv.Mod != 0 {
			if err := decode(kv, &last); err != nil {
				return err
			}
		}
		t.If = append(t.If, Cmp{Key: kv.Key, Rev: kv.Mod})
		t.Then = append(t.Then, Op{Key: kv.Key, Value: encode(w, last+skips(kv.Key))})
	}
	return nil
}
