package catalog

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The keys. Numbers are in hexadecimal digits of fixed width, so that keys sort
// as numbers do. A star marks keys that end with the lease of a process.
//
//	/atoll/1/state/cluster              Cluster
//	/atoll/1/state/node/<8>             Node, without Up and Report
//	/atoll/1/state/serve/<8>          * served: the process that serves the node
//	/atoll/1/state/report/<8>         * NodeReport
//	/atoll/1/state/counter/<8>          Counter of a node
//	/atoll/1/state/copyset/<8>          Copyset
//	/atoll/1/state/process/<32>       * Process
//	/atoll/1/state/cert/server/<id>     Certificate of a server
//	/atoll/1/state/cert/user/<name>     Certificate of a user
//	/atoll/1/state/authorities          Authorities: whose certificates are taken
//	/atoll/1/state/encryption           Encryption: the id of the cluster's key
//	/atoll/1/state/maintenance          Maintenance: until when, for each host
//	/atoll/1/state/overrides            Overrides of the servers' settings, the Webhook and the Provider
//	/atoll/1/state/elect/<name>       * served: who was elected
//	/atoll/1/state/copies/<n>           null: some medium wants n copies
//	/atoll/1/state/codes/<k>+<m>        null: some medium wants shards of this code
//	/atoll/1/state/classes/<class>/<writes|sealed>/<n>
//	                                    null: some medium wants n nodes of a disk class
//	/atoll/1/state/defect/<16>/<code>   Defect of a medium
//	/atoll/1/state/remote/name/<name>   Remote
//	/atoll/1/state/remote/copy/<16>/<name>
//	                                    RemoteCopy: a medium's last good copy there
//	/atoll/1/state/remote/job/<id>      RemoteJob
//	/atoll/1/state/remote/rule/<name>   RemoteRule
//	/atoll/1/state/remote/mirror/<name> Mirror
//	/atoll/1/state/restored             Restored: not compared with the nodes yet
//	/atoll/1/state/recovery             Recovery: deletion is paused after a restore
//	/atoll/1/state/access-pause         AccessPause: no user or key is accepted after a restore
//	/atoll/1/state/full               * Fullness: who may add nothing to the catalog
//	/atoll/1/state/clock                clock.Record: the cluster's last time, and its jumps
//	/atoll/1/defragment               * null: an etcd member is being defragmented
//	/atoll/1/backup/<lease>           * null: a backup is being read, which needs the history
//	/atoll/1/state/generation           a number that each restore raises; absent before the first
//	/atoll/1/disk/<32>                  NodeID of the disk
//	/atoll/1/members/<8>-<8>-…          CopysetID of these members, ascending
//	/atoll/1/last/node, …/last/copyset  the last number given out
//	/atoll/1/media/record/<16>          Medium
//	/atoll/1/media/name/<name>          MediumID
//	/atoll/1/media/head/<16>            Head
//	/atoll/1/media/deleting/<16>        null: the medium is in state detached
//	                                    or deleting
//	/atoll/1/media/pin/<16>/<16>/m<16>  null: a clone of this medium's version
//	/atoll/1/media/pin/<16>/<16>/p<32>-<16>
//	                                  * null: a process reads the version
//	/atoll/1/media/trash/<16>           Trash: the medium is in state trashed
//	/atoll/1/media/schedule/<16>        Schedule
//	/atoll/1/media/dir/<path>/          Directory
//	/atoll/1/media/usage/<user>/<16>    Usage: what a medium of the user takes
//	/atoll/1/media/garbage/<16>         Usage: what a closed medium could give back
//	/atoll/1/media/port/<8>             RedisPort: the database name that a TCP port serves
//	/atoll/1/last/entry                 the last number reserved for media and directories
//	/atoll/1/user/<name>                User
//	/atoll/1/former-user/<name>         formerUser: the last removed user of that name
//	/atoll/1/signon/secret              the identity provider's client secret
//	/atoll/1/signon/check/<name>        SignOnCheck of a user
//	/atoll/1/s3key/<id>                 AccessKey of an S3 client
//	/atoll/1/s3key-marker/<16>          AccessKey without its secret, by fingerprint: a mirror may have
//	                                    carried it, and has yet to list its revocation if its guard is gone
//	/atoll/1/s3key-guard/<16>           an empty record, by fingerprint, which a revocation deletes with the key
//	/atoll/1/token/<id>                 a join token that was not used yet
//	/atoll/1/event/<16><16>             Event: its time, and digits drawn for it
//	/atoll/1/alerts                     AlertLog: what the webhook has yet to be sent
//	/atoll/1/secret/<name>              a key that the servers share, 32 bytes in base64
//
// Every process loads and watches what lies under state/; the rest is read when
// it is needed. The 1 in the prefix is the version of this layout.
//
// A value is a JSON object:
//
//	{"v":1,"w":"9f3a61c07d52be44","d":{"id":7,"nodes":[1,2,3],"version":1}}
//
// v is the version of the value's format: a newer one than this program knows
// is refused (ErrVersion), never guessed at. w is drawn anew for every write, so
// that a writer whose answer was lost finds out whether the write was its own.
// d is the record; fields unknown to the reader are ignored, and a change that
// an old reader may not ignore raises v: 2 for a medium that is coded, a head that
// lists a coded segment and a copyset of more than five nodes; 3 for a medium with a
// key and a head that lists an encrypted segment; else 1.
//
// The leader writes state/clock every five minutes, and at each jump: {"time":T,"jumps":[{"from":T,"to":T}]},
// with the slowest server's times in RFC 3339, and at most 64 jumps.
//
// From format level 8, a medium's record can have "lock":{"dated":T,"until":T}. It lasts as long as
// any lock of the medium's versions: until that time, and longer by the jumps since its date.
//
// A segment belongs to the copyset that its id names, unless that was split (format
// level 7). Start there with the lowest bit of the segment's hash, and take one bit for
// each entry of "splits": at a 1, go on in that entry's record with the next bit. The
// segment belongs to the record whose entries run out. Such a record's "part" repeats
// the way to it. The hash is the low 32 bits of the finalizer of SplitMix64, applied
// to medium + ordinal × 0x9e3779b97f4a7c15.
const (
	root           = "/atoll/1/"
	statePrefix    = root + "state/"
	keyCluster     = statePrefix + "cluster"
	nodePrefix     = statePrefix + "node/"
	servePrefix    = statePrefix + "serve/"
	reportPrefix   = statePrefix + "report/"
	counterPrefix  = statePrefix + "counter/"
	copysetPrefix  = statePrefix + "copyset/"
	processPrefix  = statePrefix + "process/"
	certPrefix     = statePrefix + "cert/"
	keyAuthorities = statePrefix + "authorities"
	keyEncryption  = statePrefix + "encryption"
	electPrefix    = statePrefix + "elect/"
	copiesPrefix   = statePrefix + "copies/"
	codesPrefix    = statePrefix + "codes/"
	defectPrefix   = statePrefix + "defect/"
	keyRestored    = statePrefix + "restored"
	keyFull        = statePrefix + "full"
	keyDefragment  = root + "defragment"
	backupPrefix   = root + "backup/"
	diskPrefix     = root + "disk/"
	membersPrefix  = root + "members/"
	keyLastNode    = root + "last/node"
	keyLastSet     = root + "last/copyset"
	recordPrefix   = root + "media/record/"
	namePrefix     = root + "media/name/"
	headPrefix     = root + "media/head/"
	deletePrefix   = root + "media/deleting/"
	pinPrefix      = root + "media/pin/"
	trashPrefix    = root + "media/trash/"
	schedulePrefix = root + "media/schedule/"
	dirPrefix      = root + "media/dir/"
	usagePrefix    = root + "media/usage/"
	keyLastEntry   = root + "last/entry"
	userPrefix     = root + "user/"
	tokenPrefix    = root + "token/"
	eventPrefix    = root + "event/"
	secretPrefix   = root + "secret/"
)

// formatVersion is the newest version of values that this program knows.
const formatVersion = 3

// versionOf returns the version of a record's format: what a program needs to
// know at least.
func versionOf(v any) int {
	coded := false
	switch v := v.(type) {
	case Medium:
		if v.Encrypted() {
			return 3
		}
		coded = v.Policy.IsCoded()
	case Head:
		if slices.ContainsFunc(v.Unsealed, func(u Unsealed) bool { return u.Salt != 0 }) ||
			slices.ContainsFunc(v.Sealed, func(s Sealed) bool { return s.Salt != 0 }) {
			return 3
		}
		coded = slices.ContainsFunc(v.Unsealed, func(u Unsealed) bool { return u.Lane == Shards })
	case Copyset:
		coded = len(v.Nodes) > atoll.MaxCopies
	}
	if coded {
		return 2
	}
	return 1
}

func nodeKey(id atoll.NodeID) string       { return nodePrefix + hex8(uint32(id)) }
func serveKey(id atoll.NodeID) string      { return servePrefix + hex8(uint32(id)) }
func reportKey(id atoll.NodeID) string     { return reportPrefix + hex8(uint32(id)) }
func copysetKey(id atoll.CopysetID) string { return copysetPrefix + hex8(uint32(id)) }
func processKey(id atoll.UUID) string      { return processPrefix + id.String() }
func diskKey(id atoll.UUID) string         { return diskPrefix + id.String() }
func recordKey(id atoll.MediumID) string   { return recordPrefix + id.String() }
func headKey(id atoll.MediumID) string     { return headPrefix + id.String() }
func deleteKey(id atoll.MediumID) string   { return deletePrefix + id.String() }
func nameKey(name string) string           { return namePrefix + name }
func copiesKey(n int) string               { return copiesPrefix + strconv.Itoa(n) }
func codeKey(c Code) string                { return codesPrefix + c.String() }
func trashKey(id atoll.MediumID) string    { return trashPrefix + id.String() }
func scheduleKey(id atoll.MediumID) string { return schedulePrefix + id.String() }
func dirKey(path string) string            { return dirPrefix + path + "/" }
func userKey(name string) string           { return userPrefix + name }
func tokenKey(id string) string            { return tokenPrefix + id }
func hex8(v uint32) string                 { return fmt.Sprintf("%08x", v) }

// membersKey names a set of nodes whatever their order.
func membersKey(nodes []atoll.NodeID) string {
	sorted := slices.Clone(nodes)
	slices.Sort(sorted)
	parts := make([]string, len(sorted))
	for i, n := range sorted {
		parts[i] = hex8(uint32(n))
	}
	return membersPrefix + strings.Join(parts, "-")
}

// number parses the number at the end of a key.
func number(key, prefix string) (uint32, error) {
	v, err := strconv.ParseUint(strings.TrimPrefix(key, prefix), 16, 32)
	if err != nil || len(key) != len(prefix)+8 {
		return 0, fmt.Errorf("parse key %q: %w", key, atoll.ErrCorrupt)
	}
	return uint32(v), nil
}

// served is the value of keys that say which process does something.
type served struct {
	Process atoll.UUID `json:"process"`
}

type envelope struct {
	V int             `json:"v"`
	W string          `json:"w"`
	D json.RawMessage `json:"d"`
}

// encode wraps a record. It cannot fail for the types of this package.
func encode(w string, v any) []byte {
	d, err := json.Marshal(v)
	atoll.Assert(err == nil, "encode %T: %v", v, err)
	out, err := json.Marshal(envelope{V: versionOf(v), W: w, D: d})
	atoll.Assert(err == nil, "encode %T: %v", v, err)
	return out
}

// decode is the inverse of encode; ErrVersion, ErrCorrupt.
func decode(kv KeyValue, v any) error {
	e, err := open(kv)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(e.D, v); err != nil {
		return fmt.Errorf("decode key %s: %w: %w", kv.Key, err, atoll.ErrCorrupt)
	}
	return nil
}

func open(kv KeyValue) (envelope, error) {
	var e envelope
	if err := json.Unmarshal(kv.Value, &e); err != nil {
		return e, fmt.Errorf("decode key %s: %w: %w", kv.Key, err, atoll.ErrCorrupt)
	}
	switch {
	case e.V > formatVersion:
		return e, fmt.Errorf("decode key %s of format version %d, this program knows up to %d: %w",
			kv.Key, e.V, formatVersion, atoll.ErrVersion)
	case e.V < 1 || len(e.D) == 0:
		return e, fmt.Errorf("decode key %s: no version or no record: %w", kv.Key, atoll.ErrCorrupt)
	}
	return e, nil
}

// writer returns the mark of a value's writer, "" if there is none.
func writer(kv KeyValue) string {
	if kv.Mod == 0 {
		return ""
	}
	e, err := open(kv)
	if err != nil {
		return ""
	}
	return e.W
}
