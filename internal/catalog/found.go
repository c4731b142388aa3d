package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The functions here enter what nodes hold into a catalog that comes from a backup.
// They work while State.Restored stands, and no longer: nobody owns a medium then, and
// no copyset is changed by others.

// comparing is the condition that the catalog is being compared with the nodes.
func comparing() Cmp { return Cmp{Key: keyRestored, Kind: IfExists} }

// PutFoundCopyset records the members of a copyset, old or unknown, as nodes show them.
func (c *Reconciler) PutFoundCopyset(ctx context.Context, set Copyset) error {
	return c.putCopyset(ctx, set, true)
}

// putCopyset records a copyset's members. With restored, it does so only while State.Restored stands.
func (c *Reconciler) putCopyset(ctx context.Context, set Copyset, restored bool) error {
	ctx, done := bound(ctx)
	defer done()
	return wrapf(retryRaces(func() error { return c.tryPutCopyset(ctx, set, restored) }), "record copyset %v", set.ID)
}

func (c *Reconciler) tryPutCopyset(ctx context.Context, set Copyset, restored bool) error {
	got, err := c.read(ctx, copysetKey(set.ID), membersKey(set.Nodes), keyLastSet)
	if err != nil {
		return err
	}
	w := c.mark()
	next := Copyset{ID: set.ID, Nodes: set.Nodes, Version: set.Version + 1, Data: set.Data}
	t := Txn{If: []Cmp{{Key: got[0].Key, Rev: got[0].Mod}, {Key: got[1].Key, Rev: got[1].Mod}}, Read: []string{got[0].Key, keyRestored}}
	if restored {
		t.If = append(t.If, comparing())
	}
	var old Copyset
	if got[0].Mod != 0 {
		if err := decode(got[0], &old); err != nil {
			return err
		}
		next.Version, next.Retired = max(next.Version, old.Version+1), old.Retired
		next.Data, next.Part, next.Splits = old.Data, old.Part, old.Splits
	}
	var last atoll.CopysetID
	if got[2].Mod == 0 || decode(got[2], &last) == nil && last < set.ID { // An earlier restore of this backup gave it out.
		t.If = append(t.If, Cmp{Key: keyLastSet, Rev: got[2].Mod})
		t.Then = append(t.Then, Op{Key: keyLastSet, Value: encode(w, set.ID)})
	}
	var of atoll.CopysetID
	if err := decodeOptional(got[1], &of); err != nil {
		return err
	}
	switch {
	case !next.takesReplicas():
		next.Retired = true
	case got[1].Mod == 0:
		t.Then = append(t.Then, Op{Key: got[1].Key, Value: encode(w, set.ID)})
	case of != set.ID: // two sets with the same members: one takes no new segments
		next.Retired = true
	}
	if key := membersKey(old.Nodes); got[0].Mod != 0 && key != got[1].Key {
		index, err := c.read(ctx, key)
		if err != nil {
			return err
		}
		if index[0].Mod != 0 && decode(index[0], &of) == nil && of == set.ID {
			t.Then = append(t.Then, Op{Key: key, Delete: true})
		}
	}
	t.Then = append(t.Then, Op{Key: got[0].Key, Value: encode(w, next)})
	res, err := c.applyToState(ctx, w, t)
	if err == errRaced && restored && res.Got[1].Mod == 0 {
		return errCompared
	}
	return err
}

// errCompared: another process has done it.
var errCompared = fmt.Errorf("the metadata were compared with the nodes by others: %w", atoll.ErrConflict)

// PutFoundHead records the state of a medium that nodes show. The medium's record is
// there already.
func (c *Reconciler) PutFoundHead(ctx context.Context, h Head) error {
	return c.putFoundHead(ctx, h, Head.past)
}

// PutEarlierHead is PutFoundHead for disks that have gone back in time. The medium forgets the later segments that its head lists.
func (c *Reconciler) PutEarlierHead(ctx context.Context, h Head) error {
	return c.putFoundHead(ctx, h, func(h, old Head) Head {
		h.Epoch = max(h.Epoch, old.Epoch)
		return h
	})
}

func (c *Reconciler) putFoundHead(ctx context.Context, h Head, merge func(found, old Head) Head) error {
	ctx, done := bound(ctx)
	defer done()
	h.Process, h.SoleWriter, h.Keys, h.Kept, h.Rev = atoll.UUID{}, atoll.UUID{}, nil, 0, 0
	h.Summary = nil
	err := retryRaces(func() error {
		got, err := c.read(ctx, headKey(h.Medium))
		if err != nil {
			return err
		}
		if old, err := decodeHead(got[0]); err == nil {
			h = merge(h, old)
		}
		w := c.mark()
		res, err := c.apply(ctx, w, Txn{
			If:   []Cmp{comparing(), {Key: got[0].Key, Rev: got[0].Mod}},
			Then: []Op{{Key: got[0].Key, Value: encode(w, h)}},
			Read: []string{got[0].Key, keyRestored},
		})
		if err == errRaced && res.Got[1].Mod == 0 {
			return errCompared
		}
		return err
	})
	return wrapf(err, "record head of medium %v", h.Medium)
}

// past returns a found head that continues after the backup's. The backup may have registered segments
// that no node holds, and replay fails unless the head accounts for each.
func (h Head) past(old Head) Head {
	h.Sealed, h.Unsealed, h.Dropped = slices.Clip(h.Sealed), slices.Clip(h.Unsealed), slices.Clip(h.Dropped)
	for _, s := range old.Sealed {
		if s.Seg.Ordinal >= h.Next {
			h.Sealed = append(h.Sealed, s)
		}
	}
	for _, seg := range old.Dropped {
		if seg.Ordinal >= h.Next {
			h.Dropped = append(h.Dropped, seg)
		}
	}
	for _, u := range old.Unsealed {
		if u.Seg.Ordinal >= h.Next {
			h.Unsealed = append(h.Unsealed, u)
		}
	}
	for _, r := range old.Abandoned {
		if r.Last >= h.Next {
			h.Abandoned = append(h.Abandoned, OrdinalRange{max(r.First, h.Next), r.Last})
		}
	}
	h.Epoch, h.Next = max(h.Epoch, old.Epoch), max(h.Next, old.Next)
	return h
}

// PutFoundMedium records a medium that the backup does not know, or knows as it was
// before. If its name is another's by now it gets one beside it, or "found-ID" if there
// can be none. A clone's pin on its parent is made anew.
func (c *Reconciler) PutFoundMedium(ctx context.Context, m Medium) (Medium, error) {
	return withFreeName(m, 0, func(m Medium) (Medium, error) { return c.putFoundMedium(ctx, m) })
}

// PutFoundProps replaces the record that was read at m.Rev, whose properties the caller has changed. Unlike UpdateMedium
// it checks no other field, so no record can hold up the reconciliation. It may fail with ErrConflict.
func (c *Reconciler) PutFoundProps(ctx context.Context, m Medium) error {
	ctx, done := bound(ctx)
	defer done()
	_, err := c.putAt(ctx, recordKey(m.ID), m.Rev, m, comparing())
	return wrapf(err, "update medium %q", m.Name)
}

// YieldName frees a live medium's name for a newer claim. The medium gets a name as from PutFoundMedium.
func (c *Reconciler) YieldName(ctx context.Context, m Medium) (Medium, error) {
	return withFreeName(m, 1, func(m Medium) (Medium, error) { return c.tree.UpdateMedium(ctx, m) })
}

// withFreeName calls put until it accepts a name. Number 0 is the medium's own name, and first is the number to begin with.
func withFreeName(m Medium, first int, put func(Medium) (Medium, error)) (Medium, error) {
	name := m.Name
	for n := first; n < maxRaces; n++ {
		if n > 0 {
			m.Name = fmt.Sprintf("%s-found-%d", name, n)
		}
		got, err := put(m)
		if errors.Is(err, atoll.ErrInvalid) { // A medium has the name of its directory, or the suffix does not fit.
			break
		}
		if !errors.Is(err, atoll.ErrExist) {
			return got, err
		}
	}
	m.Name = "found-" + m.ID.String()
	return put(m)
}

// HasSubstituteFor reports whether the medium's name is one that it got because name was taken.
func (m Medium) HasSubstituteFor(name string) bool {
	return strings.HasPrefix(m.Name, name+"-found-") || m.Name == "found-"+m.ID.String()
}

func (c *Reconciler) putFoundMedium(ctx context.Context, m Medium) (Medium, error) {
	old, err := c.media.Medium(ctx, m.ID)
	if err == nil && old.State == MediumTrashed && m.State == MediumLive { // It has left the trash since the backup.
		old, err = c.tree.RestoreMedium(ctx, m.ID, m.Name, true)
		if err != nil {
			return Medium{}, err
		}
	}
	if err == nil && old.Parent == nil && m.Parent != nil && old.State != MediumDeleting {
		old, err = c.putFoundParent(ctx, old, m)
	}
	if err == nil {
		if !m.Lock.Until.IsZero() && !old.Lock.Covers(m.Lock, c.clock.Read()) { // The longer lock stays.
			old.Lock = m.Lock
		}
		old.Owner, old.Size, old.Policy, old.Props = m.Owner, m.Size, m.Policy, m.Props
		old.FormerCodes = m.FormerCodes
		if m.Parent == nil { // It was flattened, and its parent may be gone.
			old.Parent, old.Ancestors = nil, nil
		}
		if old.State == MediumLive {
			old.Name = m.Name
		}
		return c.tree.UpdateMedium(ctx, old)
	}
	if !errors.Is(err, atoll.ErrNotExist) {
		return Medium{}, err
	}
	return c.insertFound(ctx, m, Head{Medium: m.ID, Next: m.Base()}, comparing())
}

// insertFound creates a live medium with a head, and a clone's pin on its parent, if cond holds.
func (c *Reconciler) insertFound(ctx context.Context, m Medium, h Head, cond ...Cmp) (Medium, error) {
	m.State, m.Rev, m.Trash = MediumLive, 0, nil
	if err := checkMedium(m); err != nil {
		return Medium{}, fmt.Errorf("record medium: %w", err)
	}
	ctx, done := bound(ctx)
	defer done()
	w := c.mark()
	t, err := c.tree.create(ctx, w, m)
	if err != nil {
		return Medium{}, fmt.Errorf("record medium %q: %w", m.Name, err)
	}
	t.If = append(t.If, cond...)
	t.Then[slices.IndexFunc(t.Then, func(op Op) bool { return op.Key == headKey(m.ID) })].Value = encode(w, h)
	if m.Parent != nil {
		t.Then = append(t.Then, Op{Key: clonePinKey(*m.Parent, m.ID), Value: encode(w, nil)})
	}
	res, err := c.apply(ctx, w, t)
	if err == errRaced && slices.ContainsFunc(res.Got, func(kv KeyValue) bool { return kv.Key == nameKey(m.Name) && kv.Mod != 0 }) {
		err = atoll.ErrExist
	}
	if err != nil {
		return Medium{}, fmt.Errorf("record medium %q: %w", m.Name, err)
	}
	m.Rev = res.Rev
	return m, nil
}

// EndCompare says that the catalog and the nodes agree: media may be opened. The same
// transaction records a Recovery, so that deletion stays paused. It returns ErrConflict if a node
// was added after the revision searched, because that node may hold newer data.
func (c *Reconciler) EndCompare(ctx context.Context, searched int64) error {
	ctx, done := bound(ctx)
	defer done()
	err := retryRaces(func() error {
		got, err := c.read(ctx, keyRestored, keyRecovery, keyLastNode)
		if err != nil {
			return err
		}
		if got[0].Mod == 0 {
			c.await(ctx, got[1].Mod)
			return nil
		}
		if got[2].Mod > searched {
			return fmt.Errorf("a node was added since the search: %w", atoll.ErrConflict)
		}
		r, err := c.recoveryAfter(got[0], got[1], got[2])
		if err != nil {
			return err
		}
		w := c.mark()
		_, err = c.applyToState(ctx, w, Txn{
			If:   []Cmp{{Key: keyRestored, Rev: got[0].Mod}, {Key: keyRecovery, Rev: got[1].Mod}, {Key: keyLastNode, Rev: got[2].Mod}},
			Then: []Op{{Key: keyRecovery, Value: encode(w, r)}, {Key: keyRestored, Delete: true}},
			Read: []string{keyRecovery},
		})
		return err
	})
	return wrapf(err, "record that the metadata were compared with the nodes")
}
