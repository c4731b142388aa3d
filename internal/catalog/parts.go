package catalog

import "sync/atomic"

// Each part of a Catalog owns some kinds of records and their rules. It reaches only the parts that its fields
// name, and those come before it in this file.

// MediaRecords reads the records of media and directories. Tree changes them.
type MediaRecords struct{ *client }

// EventLog keeps the events, and the alerts that the webhook has yet to get.
type EventLog struct{ *client }

// NodeRecords keeps the nodes: their identities, states, reports and counters, and the maintenance of their hosts.
type NodeRecords struct{ *client }

// CopysetRecords keeps the copysets, the index of their members, and what media want of them (K6, K9).
type CopysetRecords struct{ *client }

// TrustRecords keeps what lets servers trust each other: CAs, certificates, join tokens and shared secrets.
type TrustRecords struct{ *client }

// Sessions opens, challenges and ends the sessions of processes, and holds elections among them (K4).
type Sessions struct{ *client }

// HeadRecords keeps the heads of media, and so decides which process is a medium's primary (K8).
type HeadRecords struct {
	*client
	sessions *Sessions
}

// RemoteRecords keeps remotes with their rules, jobs and copies, and mirrors. State has all of them.
type RemoteRecords struct {
	*client
	media *MediaRecords
}

// UserRecords keeps users, their grants, single sign-on, and the pause of access after a restore (K11).
type UserRecords struct {
	*client
	media *MediaRecords
}

// AccessKeyRecords keeps S3's access keys: wrapped with the cluster's key, tied to their buckets, and revoked across mirrors.
type AccessKeyRecords struct {
	*client
	media   *MediaRecords
	remotes *RemoteRecords
	users   *UserRecords
}

// Tree creates, changes and removes media and directories, with their names, pins, locks and the trash (K7, K10, K11).
type Tree struct {
	*client
	media    *MediaRecords
	sessions *Sessions
	heads    *HeadRecords
	keys     *AccessKeyRecords

	numbers numberPool
	changes chan struct{} // It has a slot for each running change of names or records.
	lastDir atomic.Pointer[decodedDir]
}

// Reconciler notices a catalog that has gone back in time, and enters into it what the nodes hold.
type Reconciler struct {
	*client
	media *MediaRecords
	tree  *Tree
}

// assemble connects the parts.
func assemble(c *client) *Catalog {
	media, sessions := &MediaRecords{c}, &Sessions{c}
	heads, remotes, users := &HeadRecords{c, sessions}, &RemoteRecords{c, media}, &UserRecords{c, media}
	keys := &AccessKeyRecords{c, media, remotes, users}
	tree := &Tree{client: c, media: media, sessions: sessions, heads: heads, keys: keys}
	tree.numbers.lock, tree.changes = make(chan struct{}, 1), make(chan struct{}, maxChanges)
	return &Catalog{
		client: c, MediaRecords: media, Sessions: sessions, HeadRecords: heads, RemoteRecords: remotes, UserRecords: users,
		AccessKeyRecords: keys, Tree: tree, Reconciler: &Reconciler{c, media, tree},
		EventLog: &EventLog{c}, NodeRecords: &NodeRecords{c}, CopysetRecords: &CopysetRecords{c}, TrustRecords: &TrustRecords{c},
	}
}
