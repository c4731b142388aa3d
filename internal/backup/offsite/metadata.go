package offsite

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
)

// The metadata of a reference are JSON. Fields that are empty are left out, and unknown ones ignored.
//
//	format                       1, or 2 for a hidden copy and for a clone in its parent's family, which
//	                             releases up to 0.3.0 would take for the parent; a reader refuses a higher one
//	name, owner                  of the medium when it was copied
//	dirOwners                    the owner of each directory in the name, from the top
//	layout                       {kind, size, level, keyspace, imageSize}: "volume", "fs" or "db"; bytes
//	                             of the volume that it lies in; the cluster's format level; a database's
//	                             keyspace; an image's exact size in decimal
//	version, versionName, memo   the version's number, name and memo
//	lockedUntil                  the end of the version's lock, if one held
//	newest                       the medium's highest version number then, if that was a later version
//	group                        the same in versions that were taken together
//	used                         bytes of the pages that are not holes
//	scheduled                    retention may delete the copy
//	rule                         the rule that made the copy, whose retention applies to it
//	member                       {series, id, time, size} of its group: the rule's name or "every INTERVAL";
//	                             a random ID; the instant; the number of media in the complete group
//	redundancy, cache, schedule  as the commands take them
//	volatile                     the cache mode is volatile; cache is then writeback
//	exclusive                    the volume is exclusive
//	encrypted                    the cluster encrypted the medium at rest
//	description, properties      a text, and an object of texts
//	quota, limits                bytes; {rate, burst, seconds} by the name of each limit
//	bucketRules                  a bucket's policy, tags, and rules for CORS and expiry: the text of its
//	                             record, or "too large" if it does not fit
//	revision                     [generation, revision] of the catalog at which the medium had that name
//	marks                        [{version, name, protected, release, lockedUntil, temporary}]: the named,
//	                             protected, released and locked versions up to this one that had copies in the
//	                             store; a temporary mark keeps its version's copy only until lockedUntil
//	forMark                      a rule has made the copy for such a version, and deletes it once no copy
//	                             that it keeps lists the version
//
// A reference's medium is CLUSTER/MEDIUM, both by their ids, and its version is NUMBER/TIME, in
// nanoseconds since 1970.
//
// A medium's label is JSON too. It exists only if the medium has changed in these respects since a copy.
//
//	format            1; a reader ignores a label with another
//	name, dirOwners   as above, but current; so are owner, bucketRules and revision, which releases
//	                  up to 0.3.0 do not write
//	deleted           the medium is deleted or in the trash
//	time              when its name or that state was found changed
//	after             the ID of its last copy then; a copy with a higher ID supersedes the label

// These are the formats of Metadata. They have the same fields.
const (
	metadataFormat = 1
	familyFormat   = 2
)

// Metadata is what a copy keeps of its medium beside the pages. The store holds it as JSON, and
// checksums and encrypts it. Fields may be added; a change that an older reader must not ignore
// raises Format.
type Metadata struct {
	Format int           `json:"format"`
	Name   string        `json:"name"`
	Owner  string        `json:"owner,omitempty"`
	Layout ingest.Layout `json:"layout"`

	Version     uint64 `json:"version"`
	VersionName string `json:"versionName,omitempty"`
	Memo        string `json:"memo,omitempty"`
	Group       string `json:"group,omitempty"`
	Used        int64  `json:"used,omitempty"`      // Used counts the bytes of pages.
	Scheduled   bool   `json:"scheduled,omitempty"` // Retention may delete the copy.

	// LockedUntil is the end of the version's own lock. It has nothing to do with the store's.
	LockedUntil time.Time `json:"lockedUntil,omitzero"`
	// DirOwners has the owner of each directory in Name, from the top.
	DirOwners []string `json:"dirOwners,omitempty"`
	// Newest is the medium's highest version number when the copy began, if that exceeds Version.
	Newest uint64 `json:"newest,omitempty"`
	// Rule names the rule that made the copy, and Member is the group that it belongs to.
	Rule   string            `json:"rule,omitempty"`
	Member catalog.CopyGroup `json:"member,omitzero"`

	// BucketRules and Revision are as in Location.
	BucketRules string   `json:"bucketRules,omitempty"`
	Revision    [2]int64 `json:"revision,omitzero"`
	// Marks lists the marked versions that belong to this copy. ForMark says that it was made only because its version is one.
	Marks   []Mark `json:"marks,omitempty"`
	ForMark bool   `json:"forMark,omitempty"`

	settings.Portable
}

func (m Metadata) location() Location {
	return Location{Name: m.Name, DirOwners: m.DirOwners, Owner: m.Owner, BucketRules: m.BucketRules, Revision: m.Revision}
}

// pastLocation is location for a medium that may have moved or been deleted since the copy.
func (m Metadata) pastLocation() Location {
	l := m.location()
	l.past = true
	return l
}

func metadataOf(rec catalog.Medium, version medium.Version, layout ingest.Layout) Metadata {
	return Metadata{
		Format: metadataFormat, Name: rec.Name, Owner: rec.Owner, Layout: layout, Portable: settings.Export(rec),
		Version: version.Number, VersionName: version.Name, Memo: version.Memo, Group: version.Props["group"], Used: version.Used,
	}
}

// Settings returns the settings with which the medium is created again. Its quota and schedule are
// set only when the restore ends.
func (m Metadata) Settings() settings.Settings {
	s := m.Portable.Settings()
	s.Keyspace, s.Quota, s.Schedule = m.Layout.Keyspace, 0, ""
	return s
}

func parseMetadata(data []byte) (Metadata, error) {
	var m Metadata
	err := json.Unmarshal(data, &m)
	switch {
	case m.Format > familyFormat:
		return Metadata{}, fmt.Errorf("its description has format %d, and this program knows up to %d: %w", m.Format, familyFormat, atoll.ErrVersion)
	case err != nil || m.Format < 1 || catalog.ValidateName(m.Name) != nil:
		return Metadata{}, fmt.Errorf("its description cannot be read: %w", atoll.ErrCorrupt)
	}
	return m, nil
}

// Copy is a copy in a store, with its metadata.
type Copy struct {
	remote.Copy
	Meta Metadata
	// Location is the medium's last known location. A Listing sets it.
	Location Location
	// Unreadable is why Meta is zero.
	Unreadable error

	misdated bool // Listing.readAt has found that its time cannot be right.
}

func describe(c remote.Copy) Copy {
	meta, err := parseMetadata(c.Metadata)
	c.Metadata = nil
	return Copy{Copy: c, Meta: meta, Unreadable: err}
}

// Label names the copy in messages.
func (c Copy) Label() string {
	if c.Unreadable != nil {
		return "copy " + c.ID
	}
	return fmt.Sprintf("%s@%d", c.Meta.Name, c.Meta.Version)
}

// Restorable returns why the copy cannot be restored, or nil.
func (c Copy) Restorable() error {
	if c.Damaged {
		return fmt.Errorf("%s is damaged in the store: %w", c.Label(), atoll.ErrCorrupt)
	}
	if c.Unreadable != nil {
		return fmt.Errorf("%s: %w", c.Label(), c.Unreadable)
	}
	return nil
}

func (c Copy) good() catalog.GoodCopy {
	return catalog.GoodCopy{Version: c.Meta.Version, Time: c.Time.UTC(), Finished: c.Finished.UTC(), Bytes: c.Sent, ID: c.ID}
}

// sourceName is what a store calls a medium. The cluster is part of it, so that clusters can share
// a store without sharing retention.
func sourceName(cluster atoll.UUID, id atoll.MediumID) string {
	return cluster.String() + "/" + id.String()
}

// versionName is what a store calls a version. A forced recovery can lose a version and give its
// number out again, so the time is part of it.
func versionName(v medium.Version) string { return fmt.Sprintf("%d/%d", v.Number, v.Time.UnixNano()) }
