package catalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxFollowingRules leaves space in a transaction for the change of the medium itself.
const maxFollowingRules = maxTxnOps - 28

// references keeps the records that name a medium with that medium, through one transaction (K11). Whatever renames,
// removes, restores or gives away a medium calls follow, and then apply. references_test.go lists all such records.
type references struct {
	c     *Tree
	rules []*storedRule // This is nil until they have been read.
}

type storedRule struct {
	RemoteRule
	rev     int64
	changed bool
}

// follow takes note that the record old is about to become next, whose Trash it completes.
func (refs *references) follow(ctx context.Context, old Medium, next *Medium) error {
	moves := old.Name != next.Name || (old.State == MediumLive) != (next.State == MediumLive)
	if old.State == MediumLive && (moves || cmp.Or(old.Owner, Root) != cmp.Or(next.Owner, Root)) {
		if err := refs.c.keys.bindKeysTo(ctx, old); err != nil {
			return err
		}
	}
	if !moves || len(refs.c.State().Remotes) == 0 {
		return nil
	}
	if err := refs.readRules(ctx); err != nil {
		return err
	}
	succeeded := next.HasSubstituteFor(old.Name)
	if old.State != MediumLive {
		got, err := refs.c.read(ctx, nameKey(old.Name), dirKey(old.Name))
		if err != nil {
			return err
		}
		succeeded = got[0].Mod != 0 || got[1].Mod != 0
	}
	for _, r := range refs.rules {
		before := r.RemoteRule
		r.Paths, r.Exclude = slices.Clone(r.Paths), slices.Clone(r.Exclude)
		r.follow(old, next, succeeded)
		r.changed = r.changed || !r.SameSettings(before)
	}
	return nil
}

func (refs *references) readRules(ctx context.Context) error {
	if refs.rules != nil {
		return nil
	}
	kvs, _, err := refs.c.scan(ctx, remoteRulePrefix, "", 0)
	refs.rules = make([]*storedRule, len(kvs))
	for i := 0; i < len(kvs) && err == nil; i++ {
		refs.rules[i] = &storedRule{rev: kvs[i].Mod}
		err = decode(kvs[i], &refs.rules[i].RemoteRule)
	}
	return err
}

// addTo extends t to write the rules that have changed.
func (refs *references) addTo(t *Txn, w string) error {
	refs.rules = slices.DeleteFunc(refs.rules, func(r *storedRule) bool { return !r.changed })
	if len(refs.rules) > maxFollowingRules {
		return fmt.Errorf("%d rules name it, and at most %d can follow it: %w", len(refs.rules), maxFollowingRules, atoll.ErrTooLarge)
	}
	for _, r := range refs.rules {
		t.If = append(t.If, Cmp{Key: remoteRulePrefix + r.Name, Rev: r.rev})
		t.Then = append(t.Then, Op{Key: remoteRulePrefix + r.Name, Value: encode(w, r.RemoteRule)})
	}
	return nil
}

// apply does t and writes the rules that have changed. After it, State shows those. It may fail with errRaced.
func (refs *references) apply(ctx context.Context, w string, t Txn) (TxnResult, error) {
	if err := refs.addTo(&t, w); err != nil {
		return TxnResult{}, err
	}
	if len(refs.rules) > 0 {
		return refs.c.applyToState(ctx, w, t)
	}
	return refs.c.apply(ctx, w, t)
}

// follow changes the rule for a medium that gets another name, leaves the tree or returns to it. succeeded says that
// something else has the old name, or is about to get it.
//
// A path stays when its medium is removed: what is restored or moved in its place must not silently go without copies.
// An exclusion does not, for the same reason.
func (r *RemoteRule) follow(old Medium, next *Medium, succeeded bool) {
	named, excluded := slices.Contains(r.Paths, old.Name), slices.Contains(r.Exclude, old.Name)
	if old.State == MediumLive {
		r.Exclude = withoutName(r.Exclude, old.Name)
	} else {
		named, excluded = named && !succeeded, slices.Contains(strings.Fields(old.Trash.ExcludedBy), r.Name)
	}
	switch {
	case next.State != MediumLive:
		if excluded && next.Trash != nil {
			next.Trash.ExcludedBy = strings.TrimSpace(next.Trash.ExcludedBy + " " + r.Name)
		}
	case named:
		if !succeeded || len(r.Paths) == MaxRulePaths {
			r.Paths = withoutName(r.Paths, old.Name)
		}
		r.Paths, r.Exclude = withName(r.Paths, next.Name), withoutName(r.Exclude, next.Name)
	case excluded && r.Covers(next.Name) && !slices.Contains(r.Paths, next.Name) && len(r.Exclude) < MaxRulePaths:
		r.Exclude = withName(r.Exclude, next.Name)
	}
}

func withName(names []string, name string) []string {
	return slices.Compact(slices.Sorted(slices.Values(append(names, name))))
}

func withoutName(names []string, name string) []string {
	return slices.DeleteFunc(names, func(other string) bool { return other == name })
}
