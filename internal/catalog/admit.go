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

// These constants limit what users put into the catalog. They apply only to growth: a record that already
// exceeds a limit can be read, changed, shrunk and removed.
const (
	maxPropValue   = 64 << 10  // This limits the bytes of one property, such as the description.
	maxPropsTotal  = 132 << 10 // This limits the total size of all properties that users set on a medium.
	maxCloneDepth  = 1000      // This limits the ancestors of a clone.
	maxScheduleLen = 1024      // This limits the bytes of a schedule.
	maxRuleTimes   = 64        // A schedule remembers the last run of this many rules.
	maxTrashSource = 255       // Trash.Source is cut to this many bytes.
	maxTokens      = 10_000    // This limits the join tokens that are unused and valid.

	// maxChanges is how many changes of names and records one process runs at a time.
	// More would only queue inside etcd, ahead of lease renewals and heads.
	maxChanges = 256
)

// serverProps is the prefix of the properties that servers set and limit themselves.
const serverProps = "atoll."

// bucketRulesProp is settings.BucketRules. It alone may exceed maxPropValue, up to MaxBucketRules
// bytes, which hold a lifecycle of 1,000 rules and still fit into a copy's metadata.
const (
	bucketRulesProp = serverProps + "bucket.rules"
	MaxBucketRules  = 192 << 10
)

// Fullness says who may add nothing to the catalog. The elected controller publishes
// it in State.
type Fullness struct {
	All    bool     `json:"all,omitempty"`    // All is true if etcd has reached EtcdStatus.Limit.
	Owners []string `json:"owners,omitempty"` // Owners lists the users whose records exceed EtcdStatus.Share, sorted.
}

// SetFullness publishes f for as long as the session lives. It writes only a change.
func (c *Catalog) SetFullness(ctx context.Context, s *Session, f Fullness) error {
	if have := c.State().Fullness; have.All == f.All && slices.Equal(have.Owners, f.Owners) {
		return nil
	}
	ctx, done := bound(ctx)
	defer done()
	w := c.mark()
	res, ok, err := c.commit(ctx, w, Txn{If: []Cmp{s.alive()}, Then: []Op{{Key: keyFull, Value: encode(w, f), Lease: s.lease}}, Read: []string{keyFull}})
	if err == nil && !ok {
		err = s.gone()
	}
	if err != nil {
		return fmt.Errorf("record whether the catalog is full: %w", err)
	}
	c.await(ctx, res.Rev)
	return nil
}

// entryOverhead is about what an entry takes besides its record and its name: a head,
// a usage and etcd's own bytes.
const entryOverhead = 400

// OwnersAbove returns the users, sorted and without root, whose media and directories
// take more than share bytes of the catalog. It reads all records, a page at a time.
func (c *Catalog) OwnersAbove(ctx context.Context, share int64) ([]string, error) {
	bytes := map[string]int64{}
	for _, prefix := range []string{recordPrefix, dirPrefix} {
		_, err := c.walk(ctx, Scan{Prefix: prefix}, false, func(page []KeyValue) error {
			for _, kv := range page {
				var entry struct{ Name, Owner string }
				if err := decode(kv, &entry); err != nil {
					return err
				}
				bytes[cmp.Or(entry.Owner, Root)] += int64(len(kv.Key) + len(kv.Value) + len(entry.Name) + entryOverhead)
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("sum up the records of each user: %w", err)
		}
	}
	maps.DeleteFunc(bytes, func(owner string, n int64) bool { return owner == Root || n <= share })
	return slices.Sorted(maps.Keys(bytes)), nil
}

// Admit is admit for a caller that lets a user add to a property of the servers, which UpdateMedium does not count.
func (c *client) Admit(owner string) error { return c.admit(owner) }

// admit returns ErrNoSpace when owner may add nothing to the catalog.
func (c *client) admit(owner string) error {
	switch st := c.State(); {
	case st.Restored != nil: // The media found on the nodes were admitted before the restore.
	case st.Fullness.All:
		return fmt.Errorf("the catalog is full; remove media and purge the trash: %w", atoll.ErrNoSpace)
	case slices.Contains(st.Fullness.Owners, owner):
		return fmt.Errorf("user %q has used up its share of the catalog; remove media or properties and purge the trash: %w", owner, atoll.ErrNoSpace)
	}
	return nil
}

// admitEntry is admit for a new medium or directory, or one that gets a new owner.
func (c *Tree) admitEntry(owner string) error {
	if len(owner) > maxElement && c.State().Restored == nil {
		return fmt.Errorf("owner's name of %d bytes: want at most %d: %w", len(owner), maxElement, atoll.ErrInvalid)
	}
	return c.admit(owner)
}

// admitProps checks the properties that m is to have in place of old.
func (c *Tree) admitProps(old map[string]string, m Medium) error {
	if c.State().Restored != nil {
		return nil
	}
	for k, v := range m.Props {
		limit := maxPropValue
		if k == bucketRulesProp {
			limit = MaxBucketRules
		}
		if len(v) > limit && len(v) > len(old[k]) {
			return fmt.Errorf("property %.64q of %d bytes: want at most %s: %w", k, len(v), atoll.FormatSize(int64(limit)), atoll.ErrTooLarge)
		}
	}
	size := userPropBytes(m.Props)
	switch before := userPropBytes(old); {
	case size <= before:
		return nil
	case size > maxPropsTotal && size-propExcess(m.Props) > maxPropsTotal:
		return fmt.Errorf("properties of %d bytes: want at most %s: %w", size, atoll.FormatSize(maxPropsTotal), atoll.ErrTooLarge)
	}
	return c.admit(m.Owner)
}

func userPropBytes(props map[string]string) (n int) {
	for k, v := range props {
		if !strings.HasPrefix(k, serverProps) {
			n += len(k) + len(v)
		}
	}
	return n
}

// propExcess is the bytes by which values exceed maxPropValue. Such a value is older
// than the limit and does not use up the space of the other properties.
func propExcess(props map[string]string) (n int) {
	for k, v := range props {
		if k != bucketRulesProp {
			n += max(0, len(v)-maxPropValue)
		}
	}
	return n
}

// begin waits, in order of arrival, until a change of names or records may run, and sets its timeout. The
// caller calls done when it has finished.
func (c *Tree) begin(ctx context.Context) (_ context.Context, done func(), err error) {
	wait, cancel := bound(ctx)
	defer cancel()
	select {
	case c.changes <- struct{}{}:
	case <-wait.Done():
		return nil, nil, fmt.Errorf("wait behind other changes of the catalog: %w: %w", wait.Err(), atoll.ErrTimeout)
	}
	ctx, end := bound(ctx)
	return ctx, func() { end(); <-c.changes }, nil
}
