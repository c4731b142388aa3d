package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxRefs bounds a listing of references.
const maxRefs = 1 << 20

// record is the contents of a reference.
type record struct {
	Medium   string    `json:"medium"`
	Version  string    `json:"version"`
	Time     time.Time `json:"time"`
	Metadata []byte    `json:"metadata,omitempty"`
	Size     int64     `json:"size"`
	Sent     int64     `json:"sent,omitempty"`
	Finished time.Time `json:"finished,omitzero"`
	Runs     []run     `json:"runs,omitempty"`
	Sessions []uint64  `json:"sessions,omitempty"`
	Origin   string    `json:"origin,omitempty"`
	Hidden   bool      `json:"hidden,omitempty"`
}

func decodeRecord(body []byte) (*record, error) {
	rec := new(record)
	if err := json.Unmarshal(body, rec); err != nil || !validSize(rec.Size) || len(rec.Runs) > maxRuns || len(rec.Sessions) > maxSessions {
		return nil, fmt.Errorf("malformed record: %w", atoll.ErrCorrupt)
	}
	return rec, nil
}

func validSize(size int64) bool { return size >= 0 && size <= MaxSize && size%PageSize == 0 }

func (rec *record) describe(id copyID) Copy {
	return Copy{
		ID:          id.String(),
		Description: Description{rec.Medium, rec.Version, rec.Time, rec.Metadata, rec.Origin, rec.Hidden},
		Size:        rec.Size, Sent: rec.Sent, Finished: rec.Finished,
	}
}

func (r *Remote) getRecord(ctx context.Context, name string) (*record, error) {
	body, err := r.get(ctx, kindReference, name, 4096)
	if err != nil {
		return nil, err
	}
	rec, err := decodeRecord(body)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return rec, nil
}

func (r *Remote) putRecord(ctx context.Context, name string, rec *record) error {
	body, err := json.Marshal(rec)
	if err != nil {
		return fmt.Errorf("encode %s: %v: %w", name, err, atoll.ErrInvalid)
	}
	return r.put(ctx, kindReference, name, body)
}

// listRefs returns the references under a prefix, each medium's oldest first.
func (r *Remote) listRefs(ctx context.Context, prefix string) ([]ref, error) {
	var refs []ref
	err := r.store.List(ctx, prefix, "", func(o objstore.Object) bool {
		if found, ok := parseRef(o); ok {
			refs = append(refs, found)
		}
		return len(refs) <= maxRefs
	})
	if err == nil && len(refs) > maxRefs {
		err = fmt.Errorf("the store has over %d copies: %w", maxRefs, atoll.ErrTooLarge)
	}
	return refs, err
}

// storedCopy is a complete copy, with its record unless that is unreadable.
type storedCopy struct {
	id     copyID
	record *record
	err    error // err says why there is no record.
}

func (c storedCopy) hidden() bool { return c.record != nil && c.record.Hidden }

func (c storedCopy) describe(damaged markers) Copy {
	if c.record == nil {
		return Copy{ID: c.id.String(), Damaged: true}
	}
	described := c.record.describe(c.id)
	described.Damaged = damaged[c.id.damage()] || damaged.anyRun(c.id.medium, c.record.Runs)
	return described
}

// loadCopies reads the complete copies whose names have a prefix.
func (r *Remote) loadCopies(ctx context.Context, prefix string) ([]storedCopy, error) {
	refs, err := r.listCopies(ctx, prefix)
	if err != nil {
		return nil, err
	}
	return r.readCopies(ctx, refs)
}

// listCopies returns the references of the complete copies whose names have a prefix.
func (r *Remote) listCopies(ctx context.Context, prefix string) ([]ref, error) {
	// A store that has vanished, such as an unmounted directory, must not look like an empty one.
	if err := r.identify(ctx); err != nil {
		return nil, err
	}
	refs, err := r.listRefs(ctx, prefix)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(refs, func(f ref) bool { return f.stage != stageCopy }), nil
}

// readCopies reads references, and leaves out those that are gone.
func (r *Remote) readCopies(ctx context.Context, refs []ref) ([]storedCopy, error) {
	return r.readCopiesDespite(ctx, refs, isDamage)
}

// readCopiesDespite is readCopies, and returns a reference without its record after an error that is tolerated.
func (r *Remote) readCopiesDespite(ctx context.Context, refs []ref, tolerated func(error) bool) ([]storedCopy, error) {
	copies := make([]storedCopy, len(refs))
	err := inParallel(ctx, smallRequests, len(refs), func(ctx context.Context, _ *struct{}, i int) error {
		rec, err := r.getRecord(ctx, refs[i].Name)
		copies[i] = (storedCopy{refs[i].id, rec, err})
		if tolerated(err) {
			return nil
		}
		return err
	})
	return slices.DeleteFunc(copies, func(c storedCopy) bool { return errors.Is(c.err, atoll.ErrNotExist) }), err
}

// loadCopy reads the copy that a user has named.
func (r *Remote) loadCopy(ctx context.Context, text string) (storedCopy, error) {
	id, err := parseCopyID(text)
	if err != nil {
		return storedCopy{}, err
	}
	rec, err := r.getRecord(ctx, id.name(stageCopy))
	if errors.Is(err, atoll.ErrNotExist) {
		err = fmt.Errorf("copy %v: %w", id, atoll.ErrNotExist)
	}
	return storedCopy{id, rec, err}, err
}
