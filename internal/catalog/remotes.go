package catalog

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The records of remotes lie under one prefix of the state, so every server has them in memory.
const (
	remotesPrefix    = statePrefix + "remote/"
	remotePrefix     = remotesPrefix + "name/"
	remoteCopyPrefix = remotesPrefix + "copy/"
	remoteJobPrefix  = remotesPrefix + "job/"
)

// MaxRemotes is how many remotes a cluster can have.
const MaxRemotes = 64

// RemoteKind says what a remote is.
type RemoteKind string

// These are the kinds of remotes.
const (
	RemoteS3        RemoteKind = "s3"
	RemoteDirectory RemoteKind = "directory"
	RemoteCluster   RemoteKind = "atoll"
)

// Remote is a place outside the cluster that receives copies of media. It holds no secret, only
// the paths of files that every server has.
type Remote struct {
	Name    string     `json:"name"`
	Kind    RemoteKind `json:"kind"`
	Address string     `json:"address"`
	// Identity identifies the repository or cluster that answered when the remote was added. Another one at
	// the same address is refused.
	Identity string `json:"identity,omitempty"`
	Region   string `json:"region,omitempty"`
	// CredentialsFile names the file with the credentials. If it is empty, an S3 store uses the server's environment.
	CredentialsFile string `json:"credentialsFile,omitempty"`
	// UsersFrom is the cluster whose users were last restored from this store, all of them.
	UsersFrom string `json:"usersFrom,omitempty"`
	// Profile names a section of that file.
	Profile string `json:"profile,omitempty"`
	// Proxy is the URL of an HTTP proxy. VirtualHost puts the bucket's name into the host name.
	Proxy       string `json:"proxy,omitempty"`
	VirtualHost bool   `json:"virtualHost,omitempty"`
	// KeyFile names the file with a store's key. It is empty if the store is not encrypted.
	KeyFile string `json:"keyFile,omitempty"`
	// CAFile names the CA certificates that verify the remote. If it is empty, the system's are used.
	CAFile   string    `json:"caFile,omitempty"`
	Rate     int64     `json:"rate,omitempty"` // Rate is in bytes a second for each server; 0 is no limit.
	ReadOnly bool      `json:"readOnly,omitempty"`
	Created  time.Time `json:"created"`
	// AsOf, if set, makes a read-only remote show its bucket as it was then.
	AsOf time.Time `json:"asOf,omitzero"`

	Scrub RemoteScrub `json:"scrub,omitzero"`
}

// IsStore reports whether the remote keeps copies as objects, rather than being a cluster.
func (r Remote) IsStore() bool { return r.Kind != RemoteCluster }

var remoteName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// ValidateRemoteName returns ErrInvalid if name is not a valid remote name.
func ValidateRemoteName(name string) error {
	if !remoteName.MatchString(name) {
		return fmt.Errorf(`remote name %q: want 1 to 63 letters, digits, ".", "_" and "-", beginning with a letter or digit: %w`, name, atoll.ErrInvalid)
	}
	return nil
}

// AddRemote records a remote. It returns ErrExist if its name is taken.
func (c *RemoteRecords) AddRemote(ctx context.Context, r Remote) (Remote, error) {
	if err := ValidateRemoteName(r.Name); err != nil {
		return Remote{}, err
	}
	if len(c.State().Remotes) >= MaxRemotes {
		return Remote{}, fmt.Errorf("add remote %q: a cluster can have %d: %w", r.Name, MaxRemotes, atoll.ErrTooLarge)
	}
	r.Created = now()
	err := c.addRecord(ctx, remotePrefix+r.Name, nil, r, func(old Remote) bool { return old.Created.Equal(r.Created) })
	if err != nil {
		return Remote{}, fmt.Errorf("add remote %q: %w", r.Name, err)
	}
	return r, nil
}

// Remote reads a remote's record, which State may not show yet. It may fail with ErrNotExist.
func (c *RemoteRecords) Remote(ctx context.Context, name string) (r Remote, err error) {
	if err := ValidateRemoteName(name); err != nil {
		return r, err
	}
	if err := c.readRecord(ctx, remotePrefix+name, &r); err != nil {
		return r, fmt.Errorf("remote %q: %w", name, err)
	}
	return r, nil
}

// UpdateRemote changes a remote. It may fail with ErrNotExist.
func (c *RemoteRecords) UpdateRemote(ctx context.Context, name string, change func(*Remote)) (Remote, error) {
	r, err := c.changeRecord(ctx, remotePrefix+name, nil, func(r *Remote, found bool) (bool, error) {
		if !found {
			return false, atoll.ErrNotExist
		}
		change(r)
		return true, nil
	})
	if err != nil {
		return Remote{}, fmt.Errorf("change remote %q: %w", name, err)
	}
	return r, nil
}

// RemoveRemote deletes the records of a remote, its rules and its copies. It may fail with ErrNotExist.
func (c *RemoteRecords) RemoveRemote(ctx context.Context, name string) error {
	if _, err := c.Remote(ctx, name); err != nil {
		return err
	}
	for _, r := range c.State().RulesFor(name) {
		if err := c.RemoveRemoteRule(ctx, r.Name); err != nil {
			return err
		}
	}
	for k := range c.State().RemoteCopies.All() {
		if k.Remote == name {
			if err := c.RemoveRemoteCopy(ctx, k); err != nil {
				return err
			}
		}
	}
	return c.removeRecord(ctx, remotePrefix+name)
}

// cloneRemotes copies the maps of remotes that the events are going to change. Records copy themselves.
func (v *view) cloneRemotes(events []KeyEvent) {
	cloneIfChanged(&v.RemoteRules, remoteRulePrefix, events)
	cloneIfChanged(&v.Mirrors, mirrorPrefix, events)
	cloneIfChanged(&v.Remotes, remotePrefix, events)
}

func cloneIfChanged[K comparable, T any](records *map[K]T, prefix string, events []KeyEvent) {
	if slices.ContainsFunc(events, func(ev KeyEvent) bool { return strings.HasPrefix(ev.Key, prefix) }) {
		*records = maps.Clone(*records)
	}
}

// onlyCopies reports whether there are events, and all are about RemoteCopies and RemoteJobs.
func onlyCopies(events []KeyEvent) bool {
	return len(events) > 0 && !slices.ContainsFunc(events, func(ev KeyEvent) bool {
		return !strings.HasPrefix(ev.Key, remoteCopyPrefix) && !strings.HasPrefix(ev.Key, remoteJobPrefix)
	})
}

// SameExceptCopies reports whether only RemoteCopies and RemoteJobs have changed since an earlier state, which may
// be nil. A rule changes those several times for each of its media, so costly watchers skip such states.
func (st *State) SameExceptCopies(earlier *State) bool {
	return earlier != nil && st.basis != nil && st.basis == earlier.basis
}

// setRemote stores a record from under remotesPrefix in the view.
func (v *view) setRemote(kv KeyValue) error {
	if name, is := strings.CutPrefix(kv.Key, remotePrefix); is {
		return enterRecord(&v.Remotes, name, kv)
	}
	if name, is := strings.CutPrefix(kv.Key, mirrorPrefix); is {
		return enterRecord(&v.Mirrors, name, kv)
	}
	if name, is := strings.CutPrefix(kv.Key, remoteRulePrefix); is {
		return enterRecord(&v.RemoteRules, name, kv)
	}
	if id, is := strings.CutPrefix(kv.Key, remoteJobPrefix); is {
		return setRecord(&v.RemoteJobs, id, kv)
	}
	if k, is := parseRemoteCopyKey(kv.Key); is {
		return setRecord(&v.RemoteCopies, k, kv)
	}
	return nil // A newer release wrote the record.
}

// unsetRemote removes a key under remotesPrefix.
func (v *view) unsetRemote(key string) {
	if name, is := strings.CutPrefix(key, remotePrefix); is {
		delete(v.Remotes, name)
	} else if name, is := strings.CutPrefix(key, mirrorPrefix); is {
		delete(v.Mirrors, name)
	} else if name, is := strings.CutPrefix(key, remoteRulePrefix); is {
		delete(v.RemoteRules, name)
	} else if id, is := strings.CutPrefix(key, remoteJobPrefix); is {
		v.RemoteJobs.Delete(id)
	} else if k, is := parseRemoteCopyKey(key); is {
		v.RemoteCopies.Delete(k)
	}
}

func enterRecord[K comparable, T any](records *map[K]T, key K, kv KeyValue) error {
	var record T
	if err := decode(kv, &record); err != nil {
		return err
	}
	if *records == nil {
		*records = map[K]T{}
	}
	(*records)[key] = record
	return nil
}

func setRecord[K comparable, T any](records *Records[K, T], key K, kv KeyValue) error {
	var record T
	if err := decode(kv, &record); err != nil {
		return err
	}
	records.Set(key, record)
	return nil
}
