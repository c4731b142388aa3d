package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Usage is what a medium takes, as its owner last told: one copy of what it and its
// versions refer to.
type Usage struct {
	Bytes int64 `json:"bytes"`
	// VersionBytes is about what only its versions hold, with all replicas or shards.
	VersionBytes int64 `json:"versionBytes,omitempty"`
}

// usageKey is under the name of the user to whom the medium belongs, so that what
// one user has can be summed up without looking at all others.
func usageKey(user string, id atoll.MediumID) string {
	return usagePrefix + cmp.Or(user, Root) + "/" + id.String()
}

// ReportUsage records what a medium takes. ErrConflict when its record was changed since
// it was read as m: the medium may be gone, or somebody else's.
func (c *Catalog) ReportUsage(ctx context.Context, m Medium, u Usage) error {
	ctx, done := bound(ctx)
	defer done()
	w, key := c.mark(), recordKey(m.ID)
	_, err := c.apply(ctx, w, Txn{
		If: []Cmp{{Key: key, Rev: m.Rev}}, Then: []Op{{Key: usageKey(m.Owner, m.ID), Value: encode(w, u)}}, Read: []string{usageKey(m.Owner, m.ID)},
	})
	return wrapf(err, "record what medium %v takes", m.ID)
}

// Usages returns what the media of a user take, those in the trash, too, as far as
// it was told.
func (c *Catalog) Usages(ctx context.Context, user string) (map[atoll.MediumID]int64, error) {
	prefix := usageKey(user, 0)
	prefix = prefix[:strings.LastIndexByte(prefix, '/')+1]
	out, err := c.bytesByMedium(ctx, prefix, 0)
	if err != nil {
		return nil, fmt.Errorf("sum up what user %q has: %w", user, err)
	}
	return out, nil
}

// UsageOf adds up what some media take, as far as it was told.
func (c *Catalog) UsageOf(ctx context.Context, media []Medium) (sum int64, err error) {
	owners := map[atoll.MediumID]string{}
	for _, m := range media {
		owners[m.ID] = m.Owner
	}
	key := func(id atoll.MediumID) string { return usageKey(owners[id], id) }
	usages, err := c.manyOf(ctx, slices.Sorted(maps.Keys(owners)), key, decodeAs[Usage])
	for _, u := range usages {
		sum += u.Bytes
	}
	return sum, err
}

// bytesByMedium reads the Usage records whose keys are prefix and a medium's ID. A limit of 0 reads all.
func (c *Catalog) bytesByMedium(ctx context.Context, prefix string, limit int) (map[atoll.MediumID]int64, error) {
	ctx, done := bound(ctx)
	defer done()
	kvs, _, err := c.scan(ctx, prefix, "", limit)
	if err != nil {
		return nil, err
	}
	out := make(map[atoll.MediumID]int64, len(kvs))
	for _, kv := range kvs {
		id, err := atoll.ParseMediumID(kv.Key[len(prefix):])
		var u Usage
		if err == nil {
			err = decode(kv, &u)
		}
		if err != nil {
			return nil, err
		}
		out[id] = u.Bytes
	}
	return out, nil
}

// VersionBytes adds up what only versions hold, of all media.
func (c *Catalog) VersionBytes(ctx context.Context) (sum int64, err error) {
	ctx, done := bound(ctx)
	defer done()
	err = c.each(ctx, usagePrefix, decodeAs[Usage], func(u Usage) error {
		sum += u.VersionBytes
		return nil
	})
	if err != nil {
		return 0, fmt.Errorf("add up what versions hold: %w", err)
	}
	return sum, nil
}

// hand lists the writes by which a medium's usage goes over to another user.
func (c *Tree) hand(ctx context.Context, w string, id atoll.MediumID, from, to string) ([]Op, error) {
	old := usageKey(from, id)
	var u Usage
	rev, err := c.readOptional(ctx, old, &u)
	if err != nil || rev == 0 {
		return nil, err
	}
	return []Op{{Key: old, Delete: true}, {Key: usageKey(to, id), Value: encode(w, u)}}, nil
}
