package offsite

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// describePerEntry lengthens the pause between two reads of all users, directories and access keys.
const describePerEntry = time.Millisecond

// described is what a publisher knows of the cluster's description in its store.
type described struct {
	sum       [sha256.Size]byte // sum leaves out the description's time.
	stored    time.Time
	notBefore time.Time
}

// updateCluster stores the cluster's description if it has changed, and after each survey, which
// repairs a damaged one. A cluster that copies nothing to the store, such as a drill, stores none.
func (p *publisher) updateCluster(ctx context.Context, st *catalog.State) error {
	if len(p.media) == 0 || time.Now().Before(p.cluster.notBefore) {
		return nil
	}
	c, err := describeCluster(ctx, p.cat, p.keys, p.remote)
	if err != nil {
		return err
	}
	p.cluster.notBefore = time.Now().Add(time.Duration(c.entries()) * describePerEntry)
	data, err := json.Marshal(c)
	sum := sha256.Sum256(data)
	if err != nil || sum == p.cluster.sum && p.cluster.stored.After(p.surveyed) {
		return err
	}
	c.Time = time.Now().UTC()
	if data, err = json.Marshal(c); err != nil {
		return err
	}
	if err := p.open(ctx); err != nil {
		return err
	}
	p.cluster.stored = time.Time{} // A write that fails may still have replaced the object.
	if err := p.store.SetClusterDescription(ctx, st.Cluster.ID.String(), data); err != nil {
		return fmt.Errorf("store the description of the cluster: %w", err)
	}
	p.lockWritten(ctx, p.store.LockDescription, st.Cluster.ID.String())
	p.cluster.sum, p.cluster.stored = sum, time.Now()
	return nil
}

// describeCluster returns the description that belongs in a store.
func describeCluster(ctx context.Context, cat *catalog.Catalog, keys *crypt.Keyring, store catalog.Remote) (*Cluster, error) {
	users, err := cat.Users(ctx)
	if err != nil {
		return nil, err
	}
	directories, err := cat.Directories(ctx)
	if err != nil {
		return nil, err
	}
	st := cat.State()
	c := &Cluster{Format: clusterFormat, Rules: savedRules(st, store.Name), Settings: settings.OverrideValues(st.Overrides)}
	if c.LeftOut, err = countLeftOut(ctx, cat); err != nil {
		return nil, err
	}
	if err := c.addKeys(ctx, cat, keys, users); err != nil {
		return nil, err
	}
	for _, u := range users {
		c.LeftOut.Grants += len(u.Grants)
		if u.Rev != 0 { // Root has no record until it is changed.
			c.Users = append(c.Users, User{
				Name: u.Name, Hash: u.Hash, Strict: u.Strict, Admin: u.Admin, Viewer: u.Viewer, Quota: u.Quota, Directory: u.Directory, Created: u.Created,
				Salt: u.Salt,
			})
		}
		if u.SignOn != nil { // The provider decides the role again. An older release restores a user who cannot log in.
			saved := &c.Users[len(c.Users)-1]
			saved.Issuer, saved.Subject, saved.Hash, saved.Admin = u.SignOn.Issuer, u.SignOn.Subject, "", false
		}
	}
	for _, d := range directories {
		c.Directories = append(c.Directories, Directory{Path: d.Path, Owner: d.Owner})
	}
	if store.KeyFile == "" {
		c.LeftOut.AccessKeys += len(c.AccessKeys) + len(c.SignOnKeys)
		c.dropLogins()
	}
	return c, nil
}

// addKeys adds the usable access keys of local users and of users of single sign-on, even suspended ones.
// If this server cannot decrypt one, it fails, so that the stored description keeps the key.
func (c *Cluster) addKeys(ctx context.Context, cat *catalog.Catalog, ring *crypt.Keyring, users []catalog.User) error {
	keys, err := cat.AccessKeys(ctx)
	if err != nil {
		return err
	}
	byName := map[string]catalog.User{}
	for _, u := range users {
		byName[u.Name] = u
	}
	for _, k := range keys {
		if !k.Usable(byName[k.User]) {
			continue
		}
		carried, err := k.Carried(ring)
		switch {
		case err != nil:
			return err
		case len(k.OnlyBuckets) > 0: // A restore would lose the limit.
			c.LeftOut.AccessKeys++
		case byName[k.User].SignOn != nil:
			c.SignOnKeys = append(c.SignOnKeys, carried)
		default:
			c.AccessKeys = append(c.AccessKeys, carried)
		}
	}
	return nil
}

// countLeftOut counts what no store keeps, and an operator has to set up again.
func countLeftOut(ctx context.Context, cat *catalog.Catalog) (*LeftOut, error) {
	ports, err := cat.RedisPorts(ctx)
	st := cat.State()
	l := &LeftOut{Remotes: max(len(st.Remotes)-1, 0), Mirrors: len(st.Mirrors), RedisPorts: len(ports)}
	if st.Overrides.Webhook.Exists() {
		l.Webhooks = 1
	}
	if p := st.Overrides.Provider; p != nil && p.Issuer != "" {
		l.Providers = 1
	}
	for _, c := range st.Certificates {
		if c.User != "" {
			l.UserCertificates++
		}
	}
	for _, n := range st.Nodes {
		if n.Label != "" {
			l.NodeClasses++
		}
	}
	return l, err
}

// savedRules returns all rules, as the store of a remote keeps them.
func savedRules(st *catalog.State, remote string) (saved []SavedRule) {
	for _, r := range append(st.RulesFor(""), schedulesAsRules(st)...) {
		rule := SavedRule{Name: r.Name, Paths: r.Paths, Keep: r.Keep, RuleOptions: r.RuleOptions}
		store, known := st.Remotes[r.Remote]
		if r.Remote != remote {
			rule.Store = store.Address
		}
		if known {
			saved = append(saved, rule)
		}
	}
	return saved
}

// schedulesAsRules expresses the remote schedules of single media as rules, because only rules
// can be paused. Media with the same store, interval and retention share a rule.
func schedulesAsRules(st *catalog.State) (rules []catalog.RemoteRule) {
	byName := map[string]catalog.RemoteRule{}
	for key, c := range st.RemoteCopies.All() {
		periods, err := settings.ParseSchedule(c.Keep)
		if !c.Scheduled || c.Rule != "" || c.Trashed || err != nil {
			continue
		}
		if c.Interval > 0 && c.Interval < settings.Interval(periods) {
			c.Keep = fmt.Sprintf("every=%v:1,%s", c.Interval, c.Keep)
		}
		name := fmt.Sprintf("schedule-%.4x", sha256.Sum256([]byte(key.Remote+" "+c.Keep)))
		byName[name] = catalog.RemoteRule{Remote: key.Remote, Keep: c.Keep, Paths: append(byName[name].Paths, c.Name)}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		r := byName[name]
		slices.Sort(r.Paths)
		for i, paths := range slices.Collect(slices.Chunk(r.Paths, catalog.MaxRulePaths)) {
			r.Name, r.Paths = fmt.Sprintf("%s-%d", name, i+1), paths
			rules = append(rules, r)
		}
	}
	return rules
}
