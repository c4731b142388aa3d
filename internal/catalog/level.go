package catalog

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/atoll"
)

// Level is the newest format level that this program knows. It stands for everything
// that is written to disks, wire and catalog, and a change that an older program could
// not read, or would wrongly ignore, raises it by one.
//
// The cluster has a level, too, which only rises: what it does not cover yet is not
// written. So servers of two releases run side by side while a cluster is upgraded one
// by one, and a release can be taken back until the upgrade is finalized.
//
//	1  the first
//	2  file systems of format 2, long strings of databases in pieces
//	3  hash fields that expire: databases of format 5
//	4  packed hashes and sets: databases of format 6
//	5  encrypted media; mirrors; users that are limited to a directory
//	6  rules for copies to remotes; disk classes; e-mail addresses as user names;
//	   buckets, which are file systems of format 3, and access keys
//	7  split copysets; a minimum of replicas; ranges of abandoned segments in heads; grants and viewers;
//	   exclusive volumes and mounts; access keys on standby; options of rules; clones that share data in stores;
//	   segment tables with deltas; a webhook; imported access keys; short probes
const Level = 7

// LevelFieldExpiry is the level from which hash fields can expire.
const LevelFieldExpiry = 3

// LevelPacked is the level from which small hashes and sets are packed.
const LevelPacked = 4

// LevelEncryption is the level from which media can be encrypted.
const LevelEncryption = 5

// LevelMirrors is the level from which a medium can be a mirror, which older servers
// would let clients change.
const LevelMirrors = 5

// LevelUserDirectory is the level from which a user can be limited to a directory, which
// older servers would ignore.
const LevelUserDirectory = 5

// LevelRules is the level from which a cluster can have rules for copies to remotes, which an
// older leader would not follow.
const LevelRules = 6

// LevelClasses is the level from which nodes and media can be given disk classes, which older
// servers would ignore and drop.
const LevelClasses = 6

// LevelGrants is the level from which users can have grants or be viewers, which older servers would ignore and drop.
const LevelGrants = 7

// LevelS3 is the level from which a cluster can have buckets and access keys.
const LevelS3 = 6

// LevelSplitCopysets is the level from which a copyset can be split.
const LevelSplitCopysets = 7

// LevelTableDeltas is the level from which a segment table has deltas, and lists the targets of its remaps.
const LevelTableDeltas = 7

// LevelQuiet is the level from which idle servers send short probes and do not repeat reports. Older servers would not
// answer the former, and rely on the latter to wake their loops.
const LevelQuiet = 7

// LevelRoster is the level from which disks and logs list the cluster's nodes. A restored catalog awaits those that it
// does not know, in records that an older server could not take over.
const LevelRoster = 7

// LevelMinReplicas is the level from which writes can require a minimum of replicas, which older
// servers would ignore.
const LevelMinReplicas = 7

// LevelRuleOptions is the level from which a rule can have RuleOptions, which older servers would drop.
const LevelRuleOptions = 7

// LevelExclusive is the level from which a volume or a mount can be exclusive, which older servers would ignore.
const LevelExclusive = 7

// LevelAbandonedRanges is the level from which a head can have ranges of abandoned segments, which older
// servers would drop.
const LevelAbandonedRanges = 7

// LevelWeakParent is the level from which DefectWeakParent is recorded, which older servers would never clear.
const LevelWeakParent = 7

// LevelStandbyKeys is the level from which a mirror brings access keys, which older servers would accept before its promotion.
const LevelStandbyKeys = 7

// LevelLostMedia is the level from which DefectLost is recorded, which older servers would never clear.
const LevelLostMedia = 7

// LevelSharedClones is the level from which clones share data in stores and restores. Older servers would
// take a clone's copies for its parent's.
const LevelSharedClones = 7

// LevelPages is the newest level that has changed what the pages of a medium other than a bucket can hold. Copies and
// mirrors ask no more of the cluster that receives them.
const LevelPages = 5

// CheckLevel is ErrVersion for a program that knows level known at most, in a cluster of a
// higher one.
func CheckLevel(cl Cluster, known int) error {
	if cl.Level > known {
		return fmt.Errorf("the cluster has format level %d, this program knows up to %d; use a newer atoll: %w", cl.Level, known, atoll.ErrVersion)
	}
	return nil
}

// RaiseLevel gives the cluster a higher level. One that it has, or a lower one, changes
// nothing.
func (c *Catalog) RaiseLevel(ctx context.Context, to int) error {
	ctx, done := bound(ctx)
	defer done()
	for range maxRaces {
		got, err := c.read(ctx, keyCluster)
		var cl Cluster
		if err == nil {
			err = decode(got[0], &cl)
		}
		if err == nil && cl.Level >= to {
			return nil
		}
		ok := false
		if err == nil {
			cl.Level = to
			ok, err = c.replaceKey(ctx, got[0], cl)
		}
		if err != nil {
			return fmt.Errorf("raise the cluster's format level to %d: %w", to, err)
		}
		if ok {
			return nil
		}
	}
	return fmt.Errorf("raise the cluster's format level to %d: %w", to, atoll.ErrConflict)
}
