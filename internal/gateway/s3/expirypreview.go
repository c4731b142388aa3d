package s3

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	// previewTime bounds the count of a large bucket, for which somebody waits.
	previewTime = 5 * time.Second
	// previewKeys is how many keys an Expiring names.
	previewKeys = 10
)

// Expiring counts the objects and noncurrent versions that other lifecycle rules would delete sooner than the present ones.
type Expiring struct {
	Objects, Bytes int64
	Keys           []string // Keys names the first of them.
	Partial        bool     // The count has ended before the bucket did.
}

// PreviewLifecycle counts what would expire because SetDocument stores a lifecycle. It changes nothing, and must run at
// the bucket's primary.
func (g *Gateway) PreviewLifecycle(ctx context.Context, b Bucket, text string) (out Expiring, err error) {
	next, dry := *b.Rules, *g
	dry.Backend = ifUnchanged{g.Backend, func(change func(*Rules) error) error { return change(&next) }}
	if _, err := dry.runOnRecord(ctx, b, http.MethodPut, LifecyclePart, text); err != nil {
		return out, withKind(err)
	}
	if !slices.ContainsFunc(next.Lifecycle, b.Rules.lacksExpiry) {
		return out, nil
	}
	handle, err := g.Backend.Open(ctx, nil, b, true)
	if err != nil {
		return out, err
	}
	defer func() { handle.Leave(transient(err) || handle.Primary != nil) }()
	if handle.Primary != nil {
		return out, fmt.Errorf("bucket %q has moved to another server: %w", b.Name, atoll.ErrUnavailable)
	}
	limited, cancel := context.WithTimeout(ctx, previewTime)
	defer cancel()
	p := &expiryPreview{store: store{handle.Files}, before: b.Rules, after: &next}
	if err = p.count(limited); err != nil && limited.Err() != nil && ctx.Err() == nil {
		p.Partial, err = true, nil
	}
	return p.Expiring, err
}

// lacksExpiry reports whether a rule deletes objects or versions, and is not among the present ones.
func (r *Rules) lacksExpiry(rule lifecycleRule) bool {
	same := func(old lifecycleRule) bool {
		old.ID = rule.ID
		return reflect.DeepEqual(old, rule)
	}
	return rule.Status == "Enabled" && (rule.Expiration != nil || rule.Noncurrent != nil) && !slices.ContainsFunc(r.Lifecycle, same)
}

// noncurrentDays returns after how many days a noncurrent version expires, or 0 if it does not. newer counts the
// noncurrent versions before it.
func (r *Rules) noncurrentDays(key string, o object, newer int) (days int) {
	for _, rule := range r.Lifecycle {
		if n := rule.Noncurrent; n != nil && newer >= n.Newer && rule.covers(key, o) && (days == 0 || n.Days < days) {
			days = n.Days
		}
	}
	return days
}

// expiryPreview is one count of a bucket.
type expiryPreview struct {
	Expiring
	store         store
	before, after *Rules
}

func (p *expiryPreview) add(name string, size int64) {
	p.Objects, p.Bytes = p.Objects+1, p.Bytes+size
	if len(p.Keys) < previewKeys {
		p.Keys = append(p.Keys, name)
	}
}

func (p *expiryPreview) count(ctx context.Context) error {
	arrival, err := p.store.Arrival(nil)
	if err != nil {
		return err
	}
	w := &walker{store: p.store, ctx: ctx, visit: func(key string, found *fs.Object) error {
		if o, err := newObject(*found); err == nil && found.IsKey() {
			was, oldRule := p.before.expiry(key, o, arrival)
			if at, rule := p.after.expiry(key, o, arrival); rule != "" && (oldRule == "" || at.Before(was)) {
				p.add(key, found.Size)
			}
		}
		return ctx.Err()
	}}
	if err := w.run(); err != nil || !p.store.versioned() {
		return err
	}
	for from := ""; ; {
		keys, err := p.store.VersionedKeys(from, lastBatch)
		if err != nil || len(keys) == 0 {
			return err
		}
		for _, key := range keys {
			if err := p.countVersions(ctx, key); err != nil {
				return err
			}
			from = key + "\x00"
		}
	}
}

func (p *expiryPreview) countVersions(ctx context.Context, key string) error {
	for after, newer := uint64(fs.LatestVersion), 0; ctx.Err() == nil; {
		batch, err := p.store.Versions(key, after, lastBatch)
		for _, found := range batch {
			if after = found.Sequence; found.Latest || found.Marker {
				continue
			}
			if o, err := newObject(found); err == nil {
				was := p.before.noncurrentDays(key, o, newer)
				if days := p.after.noncurrentDays(key, o, newer); days != 0 && (was == 0 || days < was) {
					p.add(key+" (a noncurrent version)", found.Size)
				}
			}
			newer++
		}
		if err != nil || len(batch) < lastBatch {
			return err
		}
	}
	return ctx.Err()
}
