package catalog

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Level is the newest format level that this program knows. It stands for everything
// that is written to disks, wire and catalog, and a change that an older program could
// not read, or would wrongly ignore, raises it by one.
//
// The cluster has a level, too, which only rises: what it does not cover yet is not
// written. So servers of two releases run side by side while a cluster is upgraded one
// by one, and a release can be taken back until the upgrade is finalized. A feature above MinLevel
// gets a constant here, which State.RequireLevel checks.
const Level = 8

// MinLevel is the lowest level at which this program serves, and MinLevelRelease the first release that has it.
// Package migrate raises a lower one before the server opens its session, so no code checks for a level up to MinLevel.
const (
	MinLevel        = 8
	MinLevelRelease = "0.5.0"
)

// A copy or a mirror states the level that its pages need, so that an older cluster can take them.
const (
	LevelPages          = 5 // It is the newest that has changed the pages of a medium other than a bucket.
	LevelS3             = 6 // A bucket is a file system of format 3.
	LevelObjectVersions = 8 // With object versions or Object Lock, it has format 4.
)

// CheckLevel is ErrVersion for a program that knows level known at most, in a cluster of a
// higher one.
func CheckLevel(cl Cluster, known int) error {
	if cl.Level > known {
		return fmt.Errorf("the cluster has format level %d, this program knows up to %d; use a newer atoll: %w", cl.Level, known, atoll.ErrVersion)
	}
	return nil
}

// StoredLevel reads the cluster's level from the store. State may lag behind that, above all after a restore.
func (c *Catalog) StoredLevel(ctx context.Context) (int, error) {
	var cl Cluster
	rev, err := c.readOptional(ctx, keyCluster, &cl)
	if err == nil && rev == 0 {
		err = fmt.Errorf("the catalog is empty: %w", atoll.ErrNotExist)
	}
	if err != nil {
		return 0, fmt.Errorf("read the cluster's format level: %w", err)
	}
	return cl.Level, nil
}

// RaiseLevel gives the cluster a higher level. One that it has, or a lower one, changes
// nothing.
func (c *Catalog) RaiseLevel(ctx context.Context, to int) error {
	_, err := c.changeRecord(ctx, keyCluster, nil, func(cl *Cluster, found bool) (bool, error) {
		if !found {
			return false, atoll.ErrNotExist
		}
		rises := cl.Level < to
		cl.Level = to
		return rises, nil
	})
	return wrapf(err, "raise the cluster's format level to %d", to)
}
