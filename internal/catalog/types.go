package catalog

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

// Cluster is the cluster's own record.
type Cluster struct {
	ID      atoll.UUID `json:"id"`
	Name    string     `json:"name,omitempty"`
	Level   int        `json:"level"` // format level; only rises
	Created time.Time  `json:"created"`
}

// NodeState is what the operator wants of a node.
type NodeState string

// States of a node. Whether it answers is not a state but Node.Up.
const (
	NodeActive   NodeState = "active"
	NodeDraining NodeState = "draining" // takes no new segments
	NodeRemoved  NodeState = "removed"
)

// Node is a storage node: one disk. The failure domains are disk < node < host
// < rack.
type Node struct {
	ID          atoll.NodeID `json:"id"`
	Disk        atoll.UUID   `json:"disk"`             // identity in the superblock
	Incarnation atoll.UUID   `json:"incarnation"`      // of the disk's contents
	Process     atoll.UUID   `json:"process"`          // server process it last ran in
	Member      string       `json:"member,omitempty"` // server that it last belonged to
	Addr        string       `json:"addr"`             // wire address
	Host        string       `json:"host"`
	Rack        string       `json:"rack,omitempty"`
	State       NodeState    `json:"state"`
	Created     time.Time    `json:"created"`
	Down        time.Time    `json:"down,omitzero"`  // since when the controller knows it as down
	Heir        atoll.NodeID `json:"heir,omitempty"` // of a draining node: the one to take its place
	// Remove has the leader remove a draining node once it is drained.
	Remove bool `json:"remove,omitempty"`
	// Path is the directory that it was last served from.
	Path string `json:"path,omitempty"`
	// Label is the class that an operator has set, and Detected the one that the node's server found.
	Label    string `json:"label,omitempty"`
	Detected string `json:"detected,omitempty"`
	// Missed says that the node's disk is refused with ErrMissed.
	Missed bool `json:"missed,omitempty"`

	// From the node's report, which lives as long as its process's lease.
	Up     bool       `json:"up"`
	Report NodeReport `json:"report"`
	// Counter has a key of its own, and is set only in a State.
	Counter Counter `json:"-"`

	Rev int64 `json:"-"`
}

// NodeReport is what a node says of itself every second.
type NodeReport struct {
	Total    int64         `json:"total"` // bytes
	Free     int64         `json:"free"`
	Segments int           `json:"segments"`
	Open     int           `json:"open"`
	ReadOnly bool          `json:"readOnly,omitempty"`
	Full     bool          `json:"full,omitempty"`
	Silent   bool          `json:"silent,omitempty"` // it does not answer its own process; the numbers are the last it gave
	Errors   uint64        `json:"errors,omitempty"`
	P99      time.Duration `json:"p99,omitempty"`     // of recent appends
	Latency  time.Duration `json:"latency,omitempty"` // mean of small requests in the last seconds; 0 without any
	Load     float64       `json:"load,omitempty"`    // mean number of requests under way in the last seconds
	At       time.Time     `json:"at"`
	Sets     []SetBytes    `json:"sets,omitempty"`    // the copysets of which it holds most
	Stray    int64         `json:"stray,omitempty"`   // bytes of copies that are to go: their copysets do not have the node any more
	Healing  *Healing      `json:"healing,omitempty"` // while it takes the place of members of copysets
	Scrub    *Scrub        `json:"scrub,omitempty"`
	// Other is Total less Free and the node's own files. Where nodes share a file system, only their sum
	// has a meaning, and one may be negative.
	Other int64 `json:"other,omitempty"`
	// NoInodes and PoolFull say why a node is Full although its file system shows free space: that refuses new
	// files, or the storage below it refuses new blocks.
	NoInodes bool `json:"noInodes,omitempty"`
	PoolFull bool `json:"poolFull,omitempty"`
	// Lack is nil unless the node is known to lack replicas.
	Lack *Lack `json:"lack,omitempty"`
	// Damage is nil unless some of the node's replicas are known to be missing or damaged.
	Damage *Damage `json:"damage,omitempty"`
	// Saturated says that the node makes progress, but that requests keep waiting a second or longer for its disk.
	Saturated bool `json:"saturated,omitempty"`
}

// Damage describes the replicas that a node knows to be missing or damaged. Unlike a Lack, it casts no doubt on the others.
type Damage struct {
	Replicas int               `json:"replicas"`
	Segments []atoll.SegmentID `json:"segments"`      // These are the first MaxReportedDamage of them.
	Err      string            `json:"err,omitempty"` // Err is empty until a repair has failed.
}

// MaxReportedDamage bounds Damage.Segments.
const MaxReportedDamage = 32

// May reports whether the damage may include a segment that matches. d may be nil.
func (d *Damage) May(match func(atoll.SegmentID) bool) bool {
	return d != nil && (d.Replicas > len(d.Segments) || slices.ContainsFunc(d.Segments, match))
}

// Lack describes the media of which a node lacks replicas, by the first of them.
type Lack struct {
	Medium string `json:"medium"`        // Medium is the name, or else the ID.
	Err    string `json:"err,omitempty"` // Err is empty until an attempt to copy has failed.
}

// Held returns the bytes of the node's own files. From a server that does not report Other, it is all that the disk holds.
func (r NodeReport) Held() int64 { return r.Total - r.Free - r.Other }

// Scrub is how far a node is with verifying its copies in turn.
type Scrub struct {
	Begun    time.Time `json:"begun,omitzero"`     // this round; zero between rounds
	Whole    time.Time `json:"whole,omitzero"`     // the end of the last whole round
	Bytes    int64     `json:"bytes,omitempty"`    // verified in this round, or in the last one
	Damaged  int64     `json:"damaged,omitempty"`  // blocks found so in it
	Repaired int64     `json:"repaired,omitempty"` // of these
}

// SetBytes is how much a node holds of a copyset.
type SetBytes struct {
	ID    atoll.CopysetID `json:"id"`
	Bytes int64           `json:"bytes"`

	Splits  int  `json:"splits,omitempty"`  // The set had been split so many times when the node counted.
	Single  bool `json:"single,omitempty"`  // The bytes are those of one segment, which no split divides.
	Joining bool `json:"joining,omitempty"` // The node was not a member yet, and may have copied more since.
	Stray   bool `json:"stray,omitempty"`   // The bytes are part of NodeReport.Stray.
}

// MaxReportedSets bounds NodeReport.Sets.
const MaxReportedSets = 256

// Healing is how far a node is with the copies it makes as the new member of
// copysets.
type Healing struct {
	Sets    int    `json:"sets"`              // copysets it is to join
	Copies  int    `json:"copies"`            // segments still to be copied, as far as listed
	Bytes   int64  `json:"bytes"`             // of these
	Done    int64  `json:"done"`              // bytes copied since its process began with these sets
	Rate    int64  `json:"rate,omitempty"`    // bytes a second, lately
	Waiting int    `json:"waiting,omitempty"` // segments whose owner has to settle them first
	Err     string `json:"err,omitempty"`     // why it does not get on
	Stall   Stall  `json:"stall,omitzero"`
}

// Stall describes the segments that a node keeps failing to copy or waiting for, by the first of them.
type Stall struct {
	Segments int    `json:"segments"`
	Medium   string `json:"medium"`            // Medium is the name, or else the ID.
	Damaged  bool   `json:"damaged,omitempty"` // No replica of some block is intact.
	Err      string `json:"err"`

	Waits  bool         `json:"waits,omitempty"`  // No copy has failed. Medium is empty if it is not known.
	Silent atoll.NodeID `json:"silent,omitempty"` // The wait is for this node's answer.
}

// Copyset is a set of nodes in different failure domains that hold the copies
// of segments, or the shards of coded ones: which of these a node has depends on
// its place in Nodes, so a new member takes the place of the old one. Version
// rises with every change of membership. While a member is being replaced the set
// is retired.
type Copyset struct {
	ID      atoll.CopysetID `json:"id"`
	Nodes   []atoll.NodeID  `json:"nodes"`
	Version uint64          `json:"version"`
	Retired bool            `json:"retired,omitempty"` // takes no new segments
	Moves   []Move          `json:"moves,omitempty"`   // members on their way in
	Class   string          `json:"class,omitempty"`   // the disk class to which members of other classes return
	Rev     int64           `json:"-"`

	// Data is the number of data shards of a set that holds only coded segments, and else 0.
	Data int `json:"data,omitempty"`
	// Part is zero unless the set was split off another.
	Part Part `json:"part,omitzero"`
	// Splits lists the sets that were split off this one, in order. Each took half of what was left.
	Splits []atoll.CopysetID `json:"splits,omitempty"`
}

// Move puts a new member in the place of an old one, or adds it to a set that
// has too few (Old is 0). New is no member before the move is finished: it is
// not read, and what it holds or lacks is evidence of nothing.
type Move struct {
	Old   atoll.NodeID `json:"old,omitempty"`
	New   atoll.NodeID `json:"new"`
	Why   MoveReason   `json:"why"`
	Since time.Time    `json:"since"`
	// Settled: no head lists an unsealed segment of the set, nor can one be
	// registered while the move stands.
	Settled bool `json:"settled,omitempty"`
}

// MoveReason tells why a member is replaced.
type MoveReason string

// Reasons of moves.
const (
	MoveLost    MoveReason = "lost"    // it is down for too long, or removed
	MoveErrors  MoveReason = "errors"  // its disk reports errors
	MoveDrain   MoveReason = "drain"   // an operator wants it empty
	MoveShort   MoveReason = "short"   // the set has fewer members than media want
	MoveApart   MoveReason = "apart"   // members are closer together than they need be
	MoveBalance MoveReason = "balance" // another node has more room
	MoveClass   MoveReason = "class"   // it is not of the set's disk class
)

// Process is a running server. Its record lives as long as its lease.
type Process struct {
	ID      atoll.UUID   `json:"id"`
	Host    string       `json:"host"`
	PID     int          `json:"pid"`
	Roles   []string     `json:"roles"`
	API     string       `json:"api"`           // address of its control API
	NBD     string       `json:"nbd,omitempty"` // address of its NBD server
	Wire    string       `json:"wire,omitempty"`
	Member  string       `json:"member,omitempty"` // as its certificate names it
	Version string       `json:"version"`
	Level   int          `json:"level,omitempty"`  // newest format level that it knows
	Copies  int          `json:"copies,omitempty"` // its --replicas; 0 if not set
	Started time.Time    `json:"started"`
	Duty    Duty         `json:"duty,omitzero"`
	Space   ProcessSpace `json:"space,omitzero"`
	// Activity is what it has done since it started, as of some seconds ago.
	Activity Activity `json:"activity,omitzero"`
	// Problems are what only this process can see, the worst first.
	Problems []Problem `json:"problems,omitempty"`
	// FollowsSwaps and BindsKeys are true for every server. Only release 0.5.0 reads them.
	FollowsSwaps bool `json:"followsSwaps,omitempty"`
	BindsKeys    bool `json:"bindsKeys,omitempty"`
	// Machine is zero if Host was set by hand.
	Machine Machine `json:"machine,omitzero"`
	// Sentinel is zero unless the process answers Redis clients as a Sentinel.
	Sentinel Sentinel `json:"sentinel,omitzero"`
	// Keys are the cluster keys that its source listed when it was last read.
	Keys []crypt.KeyID `json:"keys,omitempty"`
	// Probes says that the process sends and answers probes, and answers challenges.
	Probes bool `json:"probes,omitempty"`
	// Unreachable lists the addresses of other servers that fail its probes.
	Unreachable []string `json:"unreachable,omitempty"`
	// Challenged is set by another process, through Catalog.Challenge.
	Challenged bool `json:"challenged,omitempty"`
	// ClientAPI is the API's address on the clients' network, if that is not the servers'.
	ClientAPI string `json:"clientApi,omitempty"`
}

// APIForClients returns the address of the API that clients are given.
func (p Process) APIForClients() string {
	if p.ClientAPI != "" {
		return p.ClientAPI
	}
	return p.API
}

// Duty is what a server has to do as an owner, as it last said.
type Duty struct {
	Media   int   `json:"media,omitempty"`   // that it has open
	Work    int64 `json:"work,omitempty"`    // about requests a second to them, large ones counting as several
	Leaving bool  `json:"leaving,omitempty"` // it is about to stop and takes no more
}

// MediumKind is what a medium is.
type MediumKind string

// Kinds of media.
const (
	KindVolume MediumKind = "volume"
	KindFS     MediumKind = "fs"
	KindDB     MediumKind = "db"
)

// MediumState tells where a medium is in its life.
type MediumState string

// States of a medium. But for the way back from the trash they only go forward:
// deleting takes more than one step, so each is a record that a crash leaves
// behind and a later run finishes.
const (
	MediumLive MediumState = "live"
	// MediumTrashed: its user removed it. It has no name, nobody can acquire it,
	// and it can be made live again; else it becomes detached.
	MediumTrashed MediumState = "trashed"
	// MediumDetached: its user deleted it, so that it has no name and gets no
	// new pins, but clones or views may still read versions of it.
	MediumDetached MediumState = "detached"
	MediumDeleting MediumState = "deleting" // nothing is pinned; segments are being removed
)

// Parent says which version of which medium a clone began as.
type Parent struct {
	Medium  atoll.MediumID `json:"medium"`
	Version uint64         `json:"version"`
	// Base is the clone's first own ordinal; those below are its ancestors'.
	Base atoll.Ordinal `json:"base"`
}

// Ancestor is a medium that a clone may read from: the segments below Base, and
// from the Base of the ancestor before it on, are of this medium.
type Ancestor struct {
	Medium  atoll.MediumID `json:"medium"`
	Version uint64         `json:"version"`
	Base    atoll.Ordinal  `json:"base"`
}

// Pin keeps a version of a medium, and the medium itself, from being removed.
// Its holder is a clone, for as long as the clone has that parent, or a process
// that reads the version, for as long as its session lives.
type Pin struct {
	Medium  atoll.MediumID
	Version uint64
	Clone   atoll.MediumID // holder, if it is a clone
	Process atoll.UUID     // or else the process that reads
	key     string
}

// Policy says how a medium's bytes are kept.
type Policy struct {
	Replicas    int `json:"replicas"`         // copies, 1 to 5
	MinReplicas int `json:"min,omitempty"`    // write on with this many healthy nodes; 0 = one less than Replicas, at least 1
	Segment     int `json:"blocks,omitempty"` // segment size in blocks; 0 = atoll.SegmentBlocks
	// Data and Parity, of coded media: sealed segments are kept as that many
	// shards on as many nodes, any Data of which give everything. Both are 0 for
	// media that keep copies; those that are coded have Replicas copies of what
	// is not encoded yet.
	Data   int `json:"data,omitempty"`
	Parity int `json:"parity,omitempty"`
	// Origin says why Replicas is below the usual three; empty where it is not, and
	// in records whose writer did not say.
	Origin PolicyOrigin `json:"origin,omitempty"`
	Classes
}

// PolicyOrigin says where a small number of replicas comes from.
type PolicyOrigin string

// Origins of a number of replicas.
const (
	OriginFewNodes PolicyOrigin = "few-nodes" // the default of a small cluster; it rises when nodes join
	OriginChosen   PolicyOrigin = "chosen"    // a user or a setting asked for it
)

// IsCoded reports whether sealed segments are kept as shards.
func (p Policy) IsCoded() bool { return p.Data != 0 }

// Code returns the code that a policy asks for.
func (p Policy) Code() Code { return Code{p.Data, p.Parity} }

// Redundancy returns the policy in words: "replicas=3" or "ec=4+2".
func (p Policy) Redundancy() string {
	if p.IsCoded() {
		return "ec=" + p.Code().String()
	}
	return fmt.Sprintf("replicas=%d", p.Replicas)
}

// ParseRedundancy is the inverse of Policy.Redundancy. A coded medium keeps what
// is not encoded yet in as many copies as survive the same losses. ErrInvalid.
func ParseRedundancy(s string) (Policy, error) {
	if n, ok := strings.CutPrefix(s, "replicas="); ok {
		if n, err := strconv.Atoi(n); err == nil && n >= 1 && n <= atoll.MaxCopies {
			return Policy{Replicas: n}, nil
		}
	}
	if text, ok := strings.CutPrefix(s, "ec="); ok {
		c, err := ParseCode(text)
		return Policy{Replicas: min(c.Parity+1, atoll.MaxCopies), Data: c.Data, Parity: c.Parity}, err
	}
	return Policy{}, fmt.Errorf("redundancy %q: want replicas=N, N from 1 to %d, or ec=K+M as in ec=4+2: %w", s, atoll.MaxCopies, atoll.ErrInvalid)
}

// Code is an erasure code: how many shards of data, and how many of parity.
type Code struct{ Data, Parity int }

// String returns "4+2".
func (c Code) String() string { return fmt.Sprintf("%d+%d", c.Data, c.Parity) }

// ParseCode is the inverse of Code.String. ErrInvalid, also beyond the limits.
func ParseCode(s string) (c Code, err error) {
	data, parity, _ := strings.Cut(s, "+")
	c.Data, err = strconv.Atoi(data)
	if err == nil {
		c.Parity, err = strconv.Atoi(parity)
	}
	if err != nil || c.check() != nil || c.String() != s {
		return Code{}, fmt.Errorf("parse code %q: want as in 4+2, at most %d in all and %d after the plus sign: %w",
			s, atoll.MaxShards, atoll.MaxCopies, atoll.ErrInvalid)
	}
	return c, nil
}

func (c Code) check() error {
	if c.Data < 1 || c.Parity < 1 || c.Parity > atoll.MaxCopies || c.Data+c.Parity > atoll.MaxShards {
		return fmt.Errorf("%v shards: %w", c, atoll.ErrInvalid)
	}
	return nil
}

// Medium is what a user owns, apart from its contents.
type Medium struct {
	ID      atoll.MediumID    `json:"id"`
	Name    string            `json:"name"`
	Kind    MediumKind        `json:"kind"`
	State   MediumState       `json:"state"`
	Owner   string            `json:"owner"`
	Size    int64             `json:"size,omitempty"` // of a volume, bytes
	Policy  Policy            `json:"policy"`
	Created time.Time         `json:"created"`
	Props   map[string]string `json:"props,omitempty"`
	// Parent and Ancestors, oldest first, of a clone. The last ancestor is the
	// parent.
	Parent    *Parent    `json:"parent,omitempty"`
	Ancestors []Ancestor `json:"ancestors,omitempty"`
	Number    uint64     `json:"number,omitempty"` // small, never given out twice; 0 on media from before there were any
	Trash     *Trash     `json:"trash,omitempty"`  // in state MediumTrashed
	// FormerCodes are the codes of earlier policies, of which the medium may still hold shards.
	FormerCodes []Code `json:"formerCodes,omitempty"`
	Rev         int64  `json:"-"`

	// Key is the medium's own key, nil if it is not encrypted. UpdateMedium cannot change it.
	Key crypt.Wrapped `json:"key,omitempty"`
	// Plaintext says that a medium with a key may still have blocks from before it got one,
	// its own or an ancestor's.
	Plaintext bool `json:"plaintext,omitempty"`

	// RestoredFrom is the source (CLUSTER/MEDIUM) of the copy that the medium was restored from.
	RestoredFrom string `json:"restoredFrom,omitempty"`
	// RestoredCopy is that copy's ID.
	RestoredCopy string `json:"restoredCopy,omitempty"`

	// Lock lasts at least as long as the lock of each version, because it is extended first (K10).
	Lock Lock `json:"lock,omitzero"`
}

// Base returns the medium's first own ordinal.
func (m *Medium) Base() atoll.Ordinal {
	if m.Parent == nil {
		return 1
	}
	return m.Parent.Base
}

// Lane tells which of a medium's two open segments one is.
type Lane uint8

// Lanes. User data, logs and anything that orders writes go to the hot lane;
// tables, map pages and compaction output to the bulk lane. A coded segment is in
// a lane of its own: it is written in one piece, and is nothing before that is
// recorded.
const (
	Hot Lane = iota
	Bulk
	Shards
)

// Unsealed is a segment whose length is not yet fixed.
type Unsealed struct {
	Seg  atoll.SegmentID `json:"seg"`
	Lane Lane            `json:"lane"`
	Size atoll.BlockNo   `json:"size"` // limit in blocks
	Salt crypt.Salt      `json:"salt,omitempty"`
	// Tentative says that not every replica is known to exist yet, so nothing was written.
	// Servers that ignore or drop the field merely wait for more replicas in a recovery.
	Tentative bool `json:"tentative,omitempty"`
}

// Sealed is a segment whose length is fixed.
type Sealed struct {
	Seg        atoll.SegmentID `json:"seg"`
	Lane       Lane            `json:"lane"`
	Length     atoll.BlockNo   `json:"len"`
	Unverified []atoll.NodeID  `json:"unv,omitempty"` // copies not known to be whole
	Salt       crypt.Salt      `json:"salt,omitempty"`
	// Coded is set only in lists that come from a manifest. A head lists no coded segment.
	Coded bool `json:"-"`
}

// BlockRef points at bytes in a medium's log.
type BlockRef struct {
	Seg    atoll.SegmentID `json:"seg"`
	Block  atoll.BlockNo   `json:"block"`
	Blocks atoll.BlockNo   `json:"blocks"`
	CRC    uint32          `json:"crc"` // CRC32C of those bytes
}

// Head is what the owner of a medium changes: who owns it, where its manifest
// is, and which segments came after. It is small, and every change of it is a
// compare-and-set under the owner's epoch.
type Head struct {
	Medium  atoll.MediumID `json:"medium"`
	Epoch   atoll.Epoch    `json:"epoch"`
	Process atoll.UUID     `json:"process"` // owner; zero when closed
	// Clean says that whoever had it last has closed it, with all that was acknowledged,
	// and that Process, if any, is the heir that is to open it now.
	Clean bool `json:"clean,omitempty"`
	// Since is the epoch from which on every owner had it from one that left it clean:
	// what one of them acknowledged, even from memory, is there. 0: not known.
	Since atoll.Epoch `json:"since,omitempty"`
	// Kept is an epoch since which the head has not been rebuilt from the nodes; 0 if none is known. A program that does not
	// know the field drops it when it acquires the medium, and the next acquisition starts anew.
	Kept atoll.Epoch `json:"kept,omitempty"`
	// SoleWriter is the only client that has changed a volume since a moment when all its writes
	// were durable; zero if there is none. A program that does not know the field drops it when it
	// acquires the medium, and so voids it.
	SoleWriter atoll.UUID `json:"sole_writer,omitzero"`
	// Keys is the number of keys of a closed database, if it is known and none of them expires.
	// Acquiring drops it, also in a program that does not know the field.
	Keys *int64 `json:"keys,omitempty"`
	// Summary describes a medium that was closed cleanly. Acquiring drops it, like Keys.
	Summary *Summary `json:"summary,omitempty"`
	// Manifest is the last manifest written; nil before the first.
	Manifest *BlockRef `json:"manifest,omitempty"`
	// Next is the ordinal that the next segment gets.
	Next atoll.Ordinal `json:"next"`
	// Unsealed segments, oldest first, each registered before it is used.
	Unsealed []Unsealed `json:"unsealed,omitempty"`
	// Sealed since the manifest was written, oldest first.
	Sealed []Sealed `json:"sealed,omitempty"`
	// Dropped lists segments to be removed from nodes: they were taken out of
	// the manifest, or registered and never used.
	Dropped []atoll.SegmentID `json:"dropped,omitempty"`
	// Abandoned replaces the entries of Dropped when failed attempts to write have left many. It is in ascending order.
	Abandoned []OrdinalRange `json:"abandoned,omitempty"`
	Rev       int64          `json:"-"`
	// Generation is that of the catalog to which Epoch and Rev belong. Only Catalog.Head and the methods
	// that acquire a medium set it.
	Generation int64 `json:"-"`
}
