package offsite

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// The description of a cluster is JSON. Fields that are empty are left out, and unknown ones ignored.
//
//	format        1; a reader refuses a higher one
//	time          when it was stored
//	users         [{name, hash, strict, admin, viewer, quota, directory, created}]: hash is Argon2id in the
//	              PHC string format, and quota is in bytes. In a plaintext store, hash, admin and viewer are
//	              neither written nor believed. A user of single sign-on also has issuer and subject, but
//	              not in a plaintext store
//	directories   [{path, owner}], each before those inside it
//	rules         [{name, store, paths, keep}]: store is the address of the rule's store, unless that is
//	              the one with the description; a rule without paths covers all media. It may have
//	              exclude (more paths), at (HH:MM), timeZone (an IANA name), and keepDeleted and lock
//	              (nanoseconds)
//	accessKeys    [{id, secret, user, readOnly, bucket, bucketOwner, prefix, created, expires}]; in a
//	              plaintext store they are neither written nor believed
//	signOnKeys    as accessKeys, for users of single sign-on. Releases up to 0.4.0, which cannot suspend
//	              such a user, ignore the field
//	settings      the values of "atoll config set", by name
//	leftOut       how many the cluster had, beyond those here, of accessKeys, userCertificates, remotes,
//	              mirrors, grants, nodeClasses and redisPorts. Releases up to 0.3.0 write none of these last
//	              four fields, and later ones always this one

// clusterFormat is the newest format of Cluster that this program knows.
const clusterFormat = 1

// maxClusterEntries bounds the memory that decoding a description takes.
const maxClusterEntries = 1 << 20

// Cluster describes what a cluster has besides its media.
type Cluster struct {
	ID          string      `json:"-"`
	Format      int         `json:"format"`
	Time        time.Time   `json:"time,omitzero"`
	Users       []User      `json:"users,omitempty"`
	Directories []Directory `json:"directories,omitempty"`
	Rules       []SavedRule `json:"rules,omitempty"`

	AccessKeys []catalog.CarriedKey `json:"accessKeys,omitempty"`
	// SignOnKeys has the access keys of users of single sign-on, which no other user of the same name may get.
	SignOnKeys []catalog.CarriedKey `json:"signOnKeys,omitempty"`
	Settings   map[string]string    `json:"settings,omitempty"`
	// LeftOut is nil if a release up to 0.3.0 has stored the description.
	LeftOut *LeftOut `json:"leftOut,omitempty"`
}

// LeftOut counts what a cluster has, and a restore does not bring back.
type LeftOut struct {
	AccessKeys       int `json:"accessKeys,omitempty"`
	UserCertificates int `json:"userCertificates,omitempty"`
	Remotes          int `json:"remotes,omitempty"`
	Mirrors          int `json:"mirrors,omitempty"`
	NodeClasses      int `json:"nodeClasses,omitempty"`
	RedisPorts       int `json:"redisPorts,omitempty"`
	Grants           int `json:"grants,omitempty"`
	Webhooks         int `json:"webhooks,omitempty"`
	Providers        int `json:"providers,omitempty"`
}

// Notes tells the operator of a restored cluster what is missing. l may be nil.
func (l *LeftOut) Notes() (notes []string) {
	if l == nil {
		return []string{"not restored: access keys, bucket rules and settings, which releases up to 0.3.0 do not store"}
	}
	add := func(count int, what, remedy string) {
		if count > 0 {
			notes = append(notes, fmt.Sprintf("not restored: %s (%d); %s", what, count, remedy))
		}
	}
	add(l.AccessKeys, "access keys", "only an encrypted store keeps them, and none that is limited to a mirror; give the S3 clients new ones")
	add(l.UserCertificates, "certificates of users", "this cluster has its own CA, so issue new ones")
	add(l.Grants, "grants", `see "atoll grant"`)
	add(l.Remotes, "other remotes", `see "atoll remote add"`)
	add(l.Mirrors, "mirrors", `see "atoll mirror create"`)
	add(l.NodeClasses, "classes of nodes", "label the disks before you restore media that use them")
	add(l.Providers, "the identity provider", `"atoll sso set" sets it again`)
	add(l.Webhooks, "the webhook", `"atoll config set webhook URL" sets it again`)
	add(l.RedisPorts, "ports of databases", "Sentinel clients must look them up again")
	return notes
}

// User is the stored form of a catalog.User.
type User struct {
	Name      string    `json:"name"`
	Hash      string    `json:"hash,omitempty"`
	Strict    bool      `json:"strict,omitempty"`
	Admin     bool      `json:"admin,omitempty"`
	Viewer    bool      `json:"viewer,omitempty"`
	Quota     int64     `json:"quota,omitempty"`
	Directory string    `json:"directory,omitempty"`
	Created   time.Time `json:"created,omitzero"`
	Salt      string    `json:"salt,omitempty"`
	// Issuer and Subject are those of a user of single sign-on.
	Issuer  string `json:"issuer,omitempty"`
	Subject string `json:"subject,omitempty"`
}

// Directory is the stored form of a catalog.Directory.
type Directory struct {
	Path  string `json:"path"`
	Owner string `json:"owner"`
}

// SavedRule is the stored form of a catalog.RemoteRule.
type SavedRule struct {
	Name string `json:"name"`
	// Store is the address of the rule's store, or empty for the one that holds the description.
	Store string   `json:"store,omitempty"`
	Paths []string `json:"paths,omitempty"`
	Keep  string   `json:"keep"`
	catalog.RuleOptions
}

// dropLogins removes what a plaintext store must not carry. Its readers could use keys and guess passwords, and
// its writers could make themselves administrators of the restored cluster.
func (c *Cluster) dropLogins() {
	for i := range c.Users {
		c.Users[i].Hash, c.Users[i].Admin, c.Users[i].Viewer = "", false, false
		c.Users[i].Issuer, c.Users[i].Subject = "", ""
	}
	c.AccessKeys, c.SignOnKeys = nil, nil
}

func (c *Cluster) entries() int {
	return len(c.Users) + len(c.Directories) + len(c.Rules) + len(c.AccessKeys) + len(c.SignOnKeys) + len(c.Settings)
}

// parseCluster leaves the entries unchecked, so that a bad one does not cost the others.
func parseCluster(data []byte, authenticated bool) (*Cluster, error) {
	if bytes.Count(data, []byte("{")) > maxClusterEntries {
		return nil, fmt.Errorf("it has over %d entries: %w", maxClusterEntries, atoll.ErrTooLarge)
	}
	c := new(Cluster)
	err := json.Unmarshal(data, c)
	switch {
	case c.Format > clusterFormat:
		return nil, fmt.Errorf("it has format %d, and this program knows up to %d: %w", c.Format, clusterFormat, atoll.ErrVersion)
	case err != nil || c.Format < 1:
		return nil, fmt.Errorf("it cannot be read: %w", atoll.ErrCorrupt)
	case !authenticated:
		c.dropLogins()
	}
	return c, nil
}

func (s *Store) readCluster(ctx context.Context, id string) (c *Cluster, err error) {
	data, err := s.ClusterDescription(ctx, id)
	if err == nil {
		c, err = parseCluster(data, s.Encrypted())
	}
	if err != nil {
		return nil, fmt.Errorf("the description of cluster %.8s: %w", id, err)
	}
	c.ID = id
	return c, nil
}

// Clusters returns the IDs of the clusters that have made the copies.
func (l Listing) Clusters() (ids []string) {
	for _, h := range l.media {
		if h.source != "" {
			ids = append(ids, clusterOf(h.source))
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// ChooseCluster returns the description that the cluster local restores along with the copies of
// the clusters ids. If there is none, it may return a note. Descriptions are never merged, and a
// cluster with copies of its own takes none: one cluster's administrators are not another's.
func (s *Store) ChooseCluster(ctx context.Context, local string, ids []string) (_ *Cluster, note string, _ error) {
	var candidates []string
	for _, id := range filter(ids, func(id string) bool { return id != local }) {
		c, err := s.readCluster(ctx, id)
		switch absent := errors.Is(err, atoll.ErrNotExist); {
		case len(ids) == 1 && absent:
			return nil, fmt.Sprintf("cluster %.8s has stored no users or rules; add them again", id), nil
		case len(ids) == 1:
			return c, "", err
		case !absent && (err != nil || c.entries() > 0):
			candidates = append(candidates, fmt.Sprintf("%.8s", id))
		}
	}
	if len(candidates) == 0 {
		return nil, "", nil
	}
	text := "users, directories and rules: several clusters use the store; repeat with --from " + strings.Join(candidates, " or ")
	if slices.Contains(ids, local) {
		return nil, "passed over: " + text, nil
	}
	return nil, "", fmt.Errorf("%s: %w", text, atoll.ErrInvalid)
}
