package cluster

import (
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// reusedName is a bucket with an owner, a key, a grant and a rule. The operator gives its name, and then its owner's,
// to newcomers.
type reusedName struct {
	w                       *world
	name, renamed           string
	owner, guest, key, rule string
	bucket                  atoll.MediumID
}

// reuseNames stops at the first step that fails, since that may still take effect.
func reuseNames(w *world, _ *medium) error {
	id := w.nextID()
	n := &reusedName{
		w: w, name: fmt.Sprint("reused", id), renamed: fmt.Sprint("renamed", id),
		owner: fmt.Sprint("owner", id), guest: fmt.Sprint("guest", id), rule: fmt.Sprint("rule", id),
	}
	w.afterFaults("remove the media of a reused name", n.remove)
	for _, step := range []func() error{n.setUp, n.rename, n.create, n.checkRights, n.reuseOwner, n.remove} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (n *reusedName) create() error {
	v, err := call(n.w, n.w.api().Volumes.CreateVolume, &atollv1.CreateVolumeRequest{
		Name: n.name, Kind: "fs", Owner: n.owner, Properties: map[string]string{api.BucketProperty: api.BucketOn},
	})
	if err == nil && n.bucket == 0 {
		n.bucket, err = atoll.ParseMediumID(v.Id)
	}
	return err
}

func (n *reusedName) setUp() error {
	w := n.w
	for _, user := range []string{n.owner, n.guest} {
		if _, err := call(w, w.api().Users.CreateUser, &atollv1.CreateUserRequest{Name: user}); err != nil {
			return err
		}
	}
	if w.oneIn(2) { // A key that precedes its bucket knows only the name.
		if err := errors.Join(n.addKey(), n.create()); err != nil {
			return err
		}
	} else if err := errors.Join(n.create(), n.addKey()); err != nil {
		return err
	}
	if _, err := call(w, w.api().Names.SetGrant, &atollv1.SetGrantRequest{Path: n.name, User: n.guest, Access: "read"}); err != nil {
		return err
	}
	rule := &atollv1.SetRemoteRuleRequest{Name: n.rule, Remote: remoteName, Paths: []string{n.name}, Keep: "every=1m:1000"}
	return errorOf(call(w, w.api().Remotes.SetRemoteRule, rule))
}

func (n *reusedName) addKey() error {
	key, err := call(n.w, n.w.api().S3.CreateAccessKey, &atollv1.CreateAccessKeyRequest{User: n.owner, Bucket: n.name})
	n.key = key.GetKey().GetId()
	return err
}

func (n *reusedName) rename() error {
	w := n.w
	if w.oneIn(2) {
		return errorOf(call(w, w.api().Names.Rename, &atollv1.RenameRequest{From: n.name, To: n.renamed}))
	}
	if _, err := call(w, w.api().Trash.MoveToTrash, &atollv1.MoveToTrashRequest{Name: n.name}); err != nil {
		return err
	}
	restore := &atollv1.RestoreTrashRequest{Id: n.bucket.String(), NewPath: n.renamed}
	if _, err := call(w, w.api().Trash.RestoreTrash, restore); err == nil {
		w.failf("the grant and the key of %s have returned without a confirmation", n.renamed)
	}
	return errorOf(call(w, confirmed(w.api().Trash.RestoreTrash), restore))
}

// checkRights reads the catalog itself, because a server's lists may lag behind it.
func (n *reusedName) checkRights() error {
	w, at := n.w, pick(n.w, n.w.gateways()...)
	if !at.serves() {
		return errSkipped
	}
	cat := at.process.server.Env().Catalog
	key, keyErr := cat.AccessKey(w.ctx, n.key)
	rule, ruleErr := cat.RemoteRule(w.ctx, n.rule)
	guest, guestErr := cat.User(w.ctx, n.guest)
	switch err := errors.Join(keyErr, ruleErr, guestErr); {
	case err != nil:
		return err
	case key.Bucket != n.renamed || key.BucketID != n.bucket:
		w.failf("the key of %s is for %s (%v)", n.renamed, key.Bucket, key.BucketID)
	case rule.Covers(n.name) || !rule.Covers(n.renamed):
		w.failf("the rule of %s covers %q", n.renamed, rule.Paths)
	case !slices.Equal(guest.Grants, []catalog.Grant{{Medium: n.bucket, Owner: n.owner}}):
		w.failf("the guest of %s has the grants %v", n.renamed, guest.Grants)
	}
	return nil
}

func (n *reusedName) reuseOwner() error {
	w := n.w
	if _, err := call(w, w.api().Users.DeleteUser, &atollv1.DeleteUserRequest{Name: n.owner}); err != nil {
		return err
	}
	_, err := call(w, w.api().Users.CreateUser, &atollv1.CreateUserRequest{Name: n.owner})
	if err == nil {
		w.failf("a new user %s has got the media of the removed one", n.owner)
	}
	if errors.Is(err, atoll.ErrInvalid) {
		return nil
	}
	return err
}

func (n *reusedName) remove() error {
	w := n.w
	err := unlessAbsent(call(w, w.api().Remotes.RemoveRemoteRule, &atollv1.RemoveRemoteRuleRequest{Name: n.rule}))
	return errors.Join(err, w.deleteMedium(n.name), w.deleteMedium(n.renamed))
}
