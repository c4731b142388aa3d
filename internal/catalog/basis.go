package catalog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// Basis names the records on which a right rests. A zero field names none.
type Basis struct {
	User      string
	Medium    atoll.MediumID
	AccessKey string
}

// Facts are the records of a Basis. One that is missing or was not named is nil. They are shared, and must not be changed.
type Facts struct {
	User      *User
	Medium    *Medium
	AccessKey *AccessKey
}

// Parts returns a Basis for each field. Those of the zero fields are zero.
func (b Basis) Parts() [3]Basis {
	return [3]Basis{{User: b.User}, {Medium: b.Medium}, {AccessKey: b.AccessKey}}
}

// key returns the key of a Basis that names one record.
func (b Basis) key() string {
	switch {
	case b.User != "":
		return userKey(b.User)
	case b.Medium != 0:
		return recordKey(b.Medium)
	}
	return accessKeyPrefix + b.AccessKey
}

// basisOf is the inverse of Basis.key.
func basisOf(key string) Basis {
	if name, ok := strings.CutPrefix(key, userPrefix); ok {
		return Basis{User: name}
	}
	if id, ok := strings.CutPrefix(key, accessKeyPrefix); ok {
		return Basis{AccessKey: id}
	}
	id, _ := atoll.ParseMediumID(strings.TrimPrefix(key, recordPrefix)) // No right rests on a malformed key.
	return Basis{Medium: id}
}

// ReadFacts reads each record of some bases once. It leaves out a basis with a record that cannot be decoded.
// With an error, it returns the bases that it had read completely by then.
func (c *UserRecords) ReadFacts(ctx context.Context, bases []Basis) (map[Basis]Facts, error) {
	records, err := c.readParts(ctx, bases)
	if err != nil {
		err = fmt.Errorf("read the records on which %d rights rest: %w", len(bases), err)
	}
	out := make(map[Basis]Facts, len(bases))
	for _, b := range bases {
		parts := b.Parts()
		user, hasUser := records[parts[0]]
		medium, hasMedium := records[parts[1]]
		key, hasKey := records[parts[2]]
		if hasUser && hasMedium && hasKey {
			out[b] = Facts{user.User, medium.Medium, key.AccessKey}
		}
	}
	return out, err
}

// readParts returns the Facts of those parts of some bases that can be decoded. It stops at the first read that fails.
func (c *UserRecords) readParts(ctx context.Context, bases []Basis) (map[Basis]Facts, error) {
	wanted := map[string]Basis{}
	for _, b := range bases {
		for _, part := range b.Parts() {
			if part != (Basis{}) {
				wanted[part.key()] = part
			}
		}
	}
	records := map[Basis]Facts{{}: {}}
	for keys := range slices.Chunk(slices.Sorted(maps.Keys(wanted)), maxTxnOps-1) {
		limited, done := bound(ctx) // One deadline for all would limit the number of records.
		got, err := c.read(limited, append(keys, keyAccessPause)...)
		done()
		if err != nil {
			return records, err
		}
		for i, key := range keys {
			f, err := c.decodePart(wanted[key], got[i])
			if err != nil {
				continue
			}
			if f.User != nil {
				f.User.setPause(decodePause(got[len(keys)]))
			}
			records[wanted[key]] = f
		}
	}
	return records, nil
}

func (c *UserRecords) decodePart(part Basis, stored KeyValue) (Facts, error) {
	switch {
	case stored.Mod == 0 && part.User == Root:
		return Facts{User: &User{Name: Root, Admin: true, Created: c.State().Cluster.Created}}, nil
	case stored.Mod == 0:
		return Facts{}, nil
	case part.User != "":
		u, err := decodeUser(stored)
		return Facts{User: &u}, err
	case part.Medium != 0:
		m, err := decodeMedium(stored)
		return Facts{Medium: &m}, err
	}
	k := new(AccessKey)
	if err := decode(stored, k); err != nil || k.Standby { // Such a key is not accepted.
		return Facts{}, err
	}
	return Facts{AccessKey: k}, nil
}

// WatchBases calls begun, and from then on changed for each user, medium and access key whose record changes. It
// returns an error when ctx ends, the watch breaks or the metadata is restored. A watch can also fall silent unnoticed.
func (c *UserRecords) WatchBases(ctx context.Context, begun func(), changed func(Basis)) error {
	generation := c.State().Generation
	first, done := bound(ctx)
	res, err := c.query(first, Txn{Read: []string{keyCluster}})
	done()
	if err != nil {
		return fmt.Errorf("watch users, media and keys: %w", err)
	}
	ctx, stop := context.WithCancel(ctx)
	var watches [3]<-chan kv.WatchBatch
	for i, prefix := range []string{userPrefix, recordPrefix, accessKeyPrefix} {
		watches[i] = c.kv.Watch(ctx, prefix, res.Rev+1)
	}
	defer func() {
		stop()
		for _, batches := range watches {
			for range batches { // This waits for the watch's goroutine.
			}
		}
	}()
	begun()
	for next := c.Changed(); c.State().Generation == generation; {
		b, open := kv.WatchBatch{}, true
		select {
		case b, open = <-watches[0]:
		case b, open = <-watches[1]:
		case b, open = <-watches[2]:
		case <-next:
			next = c.Changed()
		}
		if !open {
			b.Err = atoll.ErrClosed
		}
		if b.Err != nil {
			return fmt.Errorf("watch users, media and keys: %w", b.Err)
		}
		for _, ev := range b.Events {
			changed(basisOf(ev.Key))
		}
	}
	return errRestored
}
