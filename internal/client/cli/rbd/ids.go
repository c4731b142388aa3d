package rbd

import (
	"context"
	"slices"
	"strconv"
	"syscall"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli"
)

// resolveImageID replaces --image-id by the name of that image.
func (r *rbdCall) resolveImageID() error {
	id := r.option("image-id")
	if id == "" {
		return nil
	}
	if r.has("image") || len(r.args) > 0 {
		return rbdInvalid("trying to access image using both name and id. ")
	}
	what := "error opening image with id " + id
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		entries, err := cli.ListTree(ctx, c, r.poolDir(), false)
		if err != nil {
			return fail(what, err)
		}
		if i := slices.IndexFunc(entries, func(e *atollv1.Entry) bool { return e.Id == id }); i >= 0 {
			r.opts["image"] = []string{baseName(entries[i].Path)}
			return nil
		}
		trash, err := cli.ListTrash(ctx, c)
		switch {
		case err != nil:
			return fail(what, err)
		case slices.ContainsFunc(trash, func(e *atollv1.TrashEntry) bool { return e.Id == id }):
			return unsupported(`the image is in the trash; "rbd trash rm" removes it with its snapshots, "rbd trash restore" brings it back`)(r)
		}
		return fail(what, syscall.ENOENT)
	})
}

// snapshot returns the snapshot that s or --snap-id names: nil if neither does, errNoSnap if
// it is not there.
func (r *rbdCall) snapshot(ctx context.Context, m *cli.Image, s cli.Spec) (*atollv1.Version, error) {
	switch {
	case !r.has("snap-id") && s.Version == "":
		return nil, nil
	case !r.has("snap-id"):
		return snapOf(ctx, m, s.Version)
	}
	id, err := strconv.ParseUint(r.option("snap-id"), 10, 64)
	if err != nil {
		return nil, invalidArgument("snap-id")
	}
	all, err := m.List(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all.Versions, func(v *atollv1.Version) bool { return v.Number == id })
	if i < 0 {
		return nil, errNoSnap
	}
	return all.Versions[i], nil
}
