package csi

import (
	"context"
	"errors"
	"path"
	"slices"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// A snapshot's name is unique among all volumes, and a group is known by its name alone. Versions
// are listed by their medium's primary, so without an index either would mean opening every medium.

// indexed returns the sorted IDs of the volumes that may have a snapshot of that name. With an
// empty name it returns the names.
func (c *controller) indexed(ctx context.Context, name string) ([]string, error) {
	var all []string
	for entry, err := range c.entries(ctx, c.path(path.Join(indexDirectory, name)), "") {
		if err != nil {
			return nil, err
		}
		all = append(all, path.Base(entry.Path))
	}
	slices.Sort(all)
	return all, nil
}

func (c *controller) addToIndex(ctx context.Context, id snapshotID) error {
	_, err := c.api.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: c.path(path.Join(indexDirectory, id.name, id.volume)), Parents: true})
	return err
}

// removeFromIndex removes the entries of volumes, and the name if it has no others.
func (c *controller) removeFromIndex(ctx context.Context, name string, volumes ...string) error {
	remove := func(volume string) error {
		_, err := c.api.Names.RemoveDirectory(ctx, &atollv1.RemoveDirectoryRequest{Path: c.path(path.Join(indexDirectory, name, volume))})
		return unlessAbsent(err)
	}
	for _, volume := range volumes {
		if err := remove(volume); err != nil {
			return err
		}
	}
	if err := remove(""); !errors.Is(err, atoll.ErrBusy) {
		return err
	}
	return nil
}
