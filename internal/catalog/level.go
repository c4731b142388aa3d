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
// by one, and a release can be taken back until the upgrade is finalized.
const Level = 8

// MinLevel is the lowest level at which this program serves, and MinLevelRelease the first release that has it.
// Package migrate raises a lower one before the server opens its session, so no code checks for a level up to MinLevel.
const (
	MinLevel        = 8
	MinLevelRelease = "0.5.0"
)

// These are the levels from which features can be used; docs/admin/upgrades.md lists them for operators.
// Most are compared with Cluster.Level, because older servers would misread, ignore or drop what the feature stores.
// Those marked "Process" are compared with Process.Level, so they work before finalizing.
//
// Four features have no level. A process announces Process.FollowsSwaps from 0.2.0, and Process.BindsKeys and
// Process.Probes from 0.3.0. A Redis gateway asks each primary whether it shares links (gateway/resp/muxdial.go).
const (
	// Release 0.1.0 has level 2.

	LevelEngineFormats = 2 // File systems have format 2, and databases store long strings in pieces.

	// Release 0.2.0 has level 5.

	LevelFieldExpiry   = 3 // Hash fields can expire: databases of format 5.
	LevelPacked        = 4 // Small hashes and sets are packed: databases of format 6.
	LevelEncryption    = 5 // Media can be encrypted.
	LevelMirrors       = 5 // A medium can be a mirror, which older servers would let clients change.
	LevelRemotes       = 5 // A cluster can have remotes; an older leader would delete versions that await a copy.
	LevelUserDirectory = 5 // A user can be limited to a directory.

	// Release 0.3.0 has level 6.

	LevelClasses       = 6 // Nodes and media can have disk classes.
	LevelEmailNames    = 6 // A user's name can be an e-mail address.
	LevelReadLeases    = 6 // Mounts get read leases, for which an older successor would not wait.
	LevelRules         = 6 // Remotes have rules, groups, scrubs, and restores of earlier versions or with holes.
	LevelS3            = 6 // A cluster can have access keys and buckets: file systems of format 3.
	LevelS3Options     = 6 // A store can have a profile, a proxy or virtual-host style, and be purged.
	LevelFencing       = 6 // Process: its gateway can be fenced.
	LevelFollowClients = 6 // Process: its media follow their clients.
	LevelMaintenance   = 6 // Process: as the leader, it postpones repair during maintenance.

	// Release 0.4.0 has level 7.

	LevelAbandonedRanges = 7 // A head can have ranges of abandoned segments.
	LevelACLs            = 7 // A bucket can have an ACL and a public access block.
	LevelExclusive       = 7 // A volume or a mount can be exclusive.
	LevelForeignKeys     = 7 // An access key can have the ID and secret that another S3 server issued.
	LevelGrants          = 7 // Users can have grants or be viewers.
	LevelLostMedia       = 7 // DefectLost is recorded, which older servers would never clear.
	LevelMinReplicas     = 7 // Writes can require a minimum of replicas.
	LevelQuiet           = 7 // Idle servers shorten probes and repeat no reports; older servers need both in full.
	LevelRoster          = 7 // Disks and logs list the cluster's nodes, and a restored catalog awaits unknown ones.
	LevelRuleOptions     = 7 // A rule can have RuleOptions.
	LevelSharedClones    = 7 // Clones share data in stores; older servers would take their copies for the parent's.
	LevelSplitCopysets   = 7 // A copyset can be split.
	LevelStandbyKeys     = 7 // A mirror brings access keys, which older servers would accept before its promotion.
	LevelTableDeltas     = 7 // A segment table has deltas, and lists the targets of its remaps.
	LevelWeakParent      = 7 // DefectWeakParent is recorded, which older servers would never clear.
	LevelWebhook         = 7 // A cluster can have a webhook.
	LevelLocate          = 7 // Process: it gives gateways the locations of data.

	// Release 0.5.0 has level 8.

	LevelCompression    = 8 // Sealed data can be compressed: segment tables of version 6.
	LevelLockedVersions = 8 // A version can be locked until a date, which older servers would not respect.
	LevelRemoteLocks    = 8 // A rule can lock its copies, and a remote can show a store's past. Older servers would ignore both.
	LevelObjectVersions = 8 // A bucket can have object versions and Object Lock: file systems of format 4.
	LevelSealedWebhook  = 8 // With encryption, the webhook's URL is sealed; older servers would find no webhook.
	LevelSignOn         = 8 // Users can sign in at an identity provider; older servers would ignore their suspension.
)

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
	_, err := changeRecord(ctx, c, keyCluster, nil, func(cl *Cluster, found bool) (bool, error) {
		if !found {
			return false, atoll.ErrNotExist
		}
		rises := cl.Level < to
		cl.Level = to
		return rises, nil
	})
	if err != nil {
		return fmt.Errorf("raise the cluster's format level to %d: %w", to, err)
	}
	return nil
}
