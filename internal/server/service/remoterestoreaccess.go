package service

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// recordedOwner returns a medium's last known owner, or for a restore under another name that of the copy.
func recordedOwner(q *atollv1.RestoreFromRemoteRequest, c offsite.Copy) string {
	if q.NewName != "" {
		return cmp.Or(c.Meta.Owner, catalog.Root)
	}
	return cmp.Or(c.Location.Owner, c.Meta.Owner, catalog.Root)
}

// restoreAccess gives the new record m the owner and the bucket rules of a copy's medium, and returns notes.
func (b *Backend) restoreAccess(ctx context.Context, q *atollv1.RestoreFromRemoteRequest, c offsite.Copy, m *catalog.Medium) (notes []string, err error) {
	m.Owner = recordedOwner(q, c)
	if q.All && c.Location.Deleted && m.Owner != catalog.Root {
		u, err := b.cat.User(ctx, m.Owner)
		if unlessMissing(err) != nil {
			return nil, err
		}
		if u.Quota > 0 {
			notes = append(notes, fmt.Sprintf("%s belongs to root here, so that a deleted medium takes none of the quota of %q", m.Name, m.Owner))
			m.Owner = catalog.Root
		}
	}
	var why string
	switch rules := c.Location.BucketRules; {
	case rules == "":
	case m.Name != c.Location.Name: // The policy names the bucket, and a second one must not become public unasked.
		why = "they are those of " + c.Location.Name
	case c.Location.Deleted:
		why = "it had been deleted"
	case !strings.HasPrefix(rules, "{") || !json.Valid([]byte(rules)):
		why = "they were too large for the store, or cannot be read"
	default:
		settings.BucketRules.Set(m, rules)
	}
	if why != "" {
		notes = append(notes, fmt.Sprintf("not restored: the bucket rules of %s: %s", m.Name, why))
	}
	if newest := q.At == nil && (q.All || q.Live || slices.Contains(q.Copies, c.Location.Name)); newest {
		return notes, nil
	}
	blocked, err := blockPublicObjects(m)
	if blocked {
		notes = append(notes, fmt.Sprintf("objects of %s may have been made private since this copy; %s", m.Name, allowPublicObjects))
	}
	return notes, err
}

// noteRestored records who gets access by the restore of a medium.
func (b *Backend) noteRestored(ctx context.Context, m catalog.Medium, remote string) {
	b.note(ctx, callEvent(m.Name, m.Kind, "restore %s of user %s from remote %s", naming.KindName(m.Kind), cmp.Or(m.Owner, catalog.Root), remote))
	if settings.IsBucket(m) {
		for _, change := range s3.ChangesBetween("", settings.BucketRules.Of(m)) {
			b.note(ctx, callEvent(m.Name, m.Kind, "%s, as its copy at remote %s says", change, remote))
		}
	}
}

// restoreKeys adds the access keys of a description, unless an earlier restore has. If the description
// is not trusted, a key is added only for a user who came from it.
func (r *clusterRestore) restoreKeys(ctx context.Context, c *offsite.Cluster, again, trusted bool) error {
	all := slices.Concat(c.AccessKeys, c.SignOnKeys)
	if len(all) == 0 {
		return nil
	}
	keys, err := r.b.cat.ImportKeys(ctx, r.b.opts.Keys)
	if err != nil {
		return err
	}
	saved := map[string]offsite.User{}
	for _, u := range c.Users {
		saved[u.Name] = u
	}
	for i, k := range all {
		if keys.Has(k.ID) || k.Expired() {
			continue
		}
		if again {
			r.note("passed over: access key %.20q: the keys were restored before", k.ID)
			continue
		}
		u, err := r.b.cat.User(ctx, k.User)
		sameUser := u.Name != catalog.Root && u.Created.Equal(saved[u.Name].Created)
		// A local user is never suspended, so its keys would outlast the person's account at the provider.
		otherAccount := i >= len(c.AccessKeys) && u.Account() != catalog.AccountOf(saved[u.Name].Issuer, saved[u.Name].Subject)
		othersBucket := false
		if err == nil && k.BucketOwner != "" && k.BucketOwner != k.User {
			othersBucket, err = r.isOtherPerson(ctx, c, k.BucketOwner)
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			err = fmt.Errorf("access key %.20q: %w", k.ID, err)
		case otherAccount || !saved[u.Name].Is(u):
			err = fmt.Errorf("access key %.20q: its user %q is another person here; create a new key, or remove that user and repeat: %w", k.ID, u.Name, atoll.ErrDenied)
		case othersBucket:
			err = fmt.Errorf("access key %.20q: its bucket's owner %q is another person here; create a new key, or remove that user and repeat: %w", k.ID, k.BucketOwner, atoll.ErrDenied)
		case !trusted && !sameUser:
			err = fmt.Errorf("access key %.20q: it would act as this cluster's user %q; repeat with --from %.8s: %w", k.ID, u.Name, c.ID, atoll.ErrInvalid)
		default:
			err = keys.Add(ctx, k, u, r.review)
		}
		r.leaveOut(err)
		if err == nil {
			r.out.Cluster.AccessKeys++
			r.b.note(ctx, callEvent(k.ID, "", "restore access key of user %s", u.Name))
		}
	}
	return nil
}
