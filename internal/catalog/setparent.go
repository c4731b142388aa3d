package catalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// SetParent turns a medium that was never written into a clone of a version of the given size, which
// the caller has pinned. The medium must have no clients, because its primary is fenced without a wait.
// It returns ErrInvalid if the medium cannot become that clone. It may be repeated.
func (c *Tree) SetParent(ctx context.Context, id, parent atoll.MediumID, version uint64, size int64) error {
	ctx, done, err := c.begin(ctx)
	if err != nil {
		return err
	}
	defer done()
	err = retryRaces(func() error { return c.trySetParent(ctx, id, Parent{Medium: parent, Version: version}, size) })
	return wrapf(err, "make medium %v a clone", id)
}

func (c *Tree) trySetParent(ctx context.Context, id atoll.MediumID, from Parent, size int64) error {
	got, err := c.read(ctx, recordKey(id), headKey(id), recordKey(from.Medium), headKey(from.Medium))
	if err != nil {
		return err
	}
	m, recordErr := decodeMedium(got[0])
	head, headErr := decodeHead(got[1])
	parent, parentErr := decodeMedium(got[2])
	parentHead, parentHeadErr := decodeHead(got[3])
	switch err := cmp.Or(recordErr, headErr, parentErr, parentHeadErr); {
	case err != nil:
		return err
	case m.State != MediumLive || parent.State != MediumLive:
		return atoll.ErrNotExist
	case m.Parent != nil && m.Parent.Medium == from.Medium && m.Parent.Version == from.Version:
		return nil
	case m.Parent != nil || head.Next != m.Base():
		return fmt.Errorf("it is not empty: %w", atoll.ErrInvalid)
	case m.Kind != parent.Kind || len(parent.Ancestors) >= maxCloneDepth:
		return fmt.Errorf("its parent is of another kind, or has too many ancestors: %w", atoll.ErrInvalid)
	}
	from.Base = parentHead.Next
	m.Parent, m.Ancestors, m.Size = &from, append(slices.Clone(parent.Ancestors), Ancestor(from)), size
	m.Plaintext = m.Encrypted() && (!parent.Encrypted() || parent.Plaintext)
	w := c.mark()
	t := Txn{Read: []string{recordKey(id)}, Then: []Op{
		{Key: recordKey(id), Value: encode(w, m)},
		{Key: headKey(id), Value: encode(w, Head{Medium: id, Epoch: head.Epoch + 1, Next: m.Base()})},
		{Key: clonePinKey(from, id), Value: encode(w, nil)},
	}}
	for _, kv := range got[:3] { // The parent's later segments hold nothing that the version names.
		t.If = append(t.If, Cmp{Key: kv.Key, Rev: kv.Mod})
	}
	_, err = c.apply(ctx, w, t)
	return err
}

// putFoundParent gives the record from a backup the parent that SetParent has given the medium since.
func (c *Reconciler) putFoundParent(ctx context.Context, old, found Medium) (Medium, error) {
	ctx, done := bound(ctx)
	defer done()
	old.Parent, old.Ancestors, old.Plaintext = found.Parent, found.Ancestors, found.Plaintext
	w, key := c.mark(), recordKey(old.ID)
	res, err := c.apply(ctx, w, Txn{
		If:   []Cmp{{Key: key, Rev: old.Rev}},
		Then: []Op{{Key: key, Value: encode(w, old)}, {Key: clonePinKey(*old.Parent, old.ID), Value: encode(w, nil)}},
		Read: []string{key},
	})
	if err == errRaced {
		err = fmt.Errorf("record the parent of %q: %w", old.Name, atoll.ErrConflict)
	}
	old.Rev = res.Rev
	return old, err
}
