package catalog

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A backup of the metadata is one file:
//
//	 0   4  magic "ATMB"   4  1  version (1)   5  3  0
//	 8   8  length of what follows at 48
//	16  32  SHA-256 of that
//	48      a JSON document, compressed with gzip:
//
//	{"cluster":"…","taken":"2026-01-02T03:04:05Z","rev":123,
//	 "ca":"-----BEGIN CERTIFICATE…","caKey":"-----BEGIN PRIVATE KEY…",
//	 "keys":[{"k":"disk/…","r":17,"v":{"v":1,"w":"…","d":…}},…]}
//
// Keys are those of the catalog without "/atoll/1/", with the revision of their last
// change, all as they were at one revision. Left out is what ends with the lease of a
// process, join tokens and the client secret. Who has the key of the authority can admit servers.
// Automatic backups have neither "ca" nor "caKey".
const (
	backupMagic   = 0x424d5441 // "ATMB"
	backupVersion = 1
	backupFixed   = 48
	// maxBackup bounds what is read of a backup, as it is and unpacked.
	maxBackup   = 4 << 30
	maxUnpacked = 16 << 30
)

// Backup is the metadata of a cluster at one moment.
type Backup struct {
	Cluster atoll.UUID  `json:"cluster"`
	Taken   time.Time   `json:"taken"`
	Rev     int64       `json:"rev"`
	CA      string      `json:"ca"`    // certificate, PEM
	CAKey   string      `json:"caKey"` // its key, PEM
	Keys    []BackupKey `json:"keys"`
}

// BackupKey is a key of the catalog in a Backup.
type BackupKey struct {
	Key   string          `json:"k"`
	Rev   int64           `json:"r"`
	Value json.RawMessage `json:"v"`
}

// Backup returns the metadata as they are now, read in pages at one revision. The
// caller adds the authority.
func (c *Catalog) Backup(ctx context.Context) (*Backup, error) {
	defer c.holdHistory(ctx)()
	kvs, rev, err := c.scan(ctx, root, "", 0)
	if err != nil {
		return nil, fmt.Errorf("read the catalog: %w", err)
	}
	return BackupOf(kvs, rev)
}

// BackupOf makes a backup without the CA of all keys that a store had at revision rev. It
// fails with ErrNotExist if they hold no cluster.
func BackupOf(kvs []KeyValue, rev int64) (*Backup, error) {
	var cluster Cluster
	// A catalog that was never reconciled is as old as the backup that it came from.
	origin := Restored{Taken: now(), Rev: rev}
	for _, kv := range kvs {
		var err error
		switch kv.Key {
		case keyCluster:
			err = decode(kv, &cluster)
		case keyRestored:
			err = decode(kv, &origin)
		}
		if err != nil {
			return nil, err
		}
	}
	if cluster.ID.IsZero() {
		return nil, fmt.Errorf("the catalog is empty: %w", atoll.ErrNotExist)
	}
	keys := backupKeys(kvs)
	for i, k := range keys {
		if root+k.Key == keyGeneration && !origin.At.IsZero() {
			keys[i].Value = encode("", origin.Generation)
		}
	}
	return &Backup{Cluster: cluster.ID, Taken: origin.Taken, Rev: origin.Rev, Keys: keys}, nil
}

// backupKeys selects the keys that belong in a backup.
func backupKeys(kvs []KeyValue) (keys []BackupKey) {
	for _, kv := range kvs {
		name, ours := strings.CutPrefix(kv.Key, root)
		if ours && kv.Lease == 0 && !strings.HasPrefix(kv.Key, tokenPrefix) && kv.Key != keyRestored && kv.Key != keyClientSecret {
			keys = append(keys, BackupKey{name, kv.Mod, kv.Value})
		}
	}
	return keys
}

// backupHold is how long a backup may keep etcd from being compacted.
const backupHold = 10 * time.Minute

// holdHistory keeps maintainers from compacting until release is called. A nearly full etcd is
// compacted every few seconds, which would make a long scan start over each time. If etcd takes
// no writes, its revision stands still and the scan needs no hold.
func (c *Catalog) holdHistory(ctx context.Context) (release func()) {
	try, done := context.WithTimeout(ctx, tryTimeout)
	defer done()
	lease, err := c.kv.Grant(try, backupHold)
	if err != nil {
		return func() {}
	}
	_, _ = c.kv.Txn(try, Txn{Then: []Op{{Key: fmt.Sprintf("%s%x", backupPrefix, lease), Value: encode("", nil), Lease: lease}}})
	return func() {
		ctx, done := context.WithTimeout(context.WithoutCancel(ctx), tryTimeout)
		defer done()
		_ = c.kv.Revoke(ctx, lease) // it ends by itself otherwise
	}
}

// Encode writes the backup as a file.
func (b *Backup) Encode(w io.Writer) error {
	var body bytes.Buffer
	body.Write(make([]byte, backupFixed))
	z := gzip.NewWriter(&body)
	enc := json.NewEncoder(z)
	enc.SetEscapeHTML(false)
	if err := errors.Join(enc.Encode(b), z.Close()); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	p := body.Bytes()
	sum := sha256.Sum256(p[backupFixed:])
	copy(p, backupHeader(int64(len(p)-backupFixed), sum[:]))
	if _, err := w.Write(p); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}

func backupHeader(length int64, sum []byte) []byte {
	head := make([]byte, backupFixed)
	binary.LittleEndian.PutUint32(head[0:], backupMagic)
	head[4] = backupVersion
	binary.LittleEndian.PutUint64(head[8:], uint64(length))
	copy(head[16:], sum)
	return head
}

// ReadBackup is the inverse of Encode. ErrCorrupt if a bit of the file is wrong,
// ErrVersion if it is of a newer program.
func ReadBackup(r io.Reader) (*Backup, error) {
	bad := func(why string, err error) (*Backup, error) {
		return nil, fmt.Errorf("read backup: %s: %w", why, errors.Join(atoll.ErrCorrupt, err))
	}
	var head [backupFixed]byte
	if _, err := io.ReadFull(r, head[:]); err != nil || binary.LittleEndian.Uint32(head[0:]) != backupMagic {
		return nil, fmt.Errorf("read backup: not a backup of a cluster's metadata: %w", atoll.ErrInvalid)
	}
	if head[4] != backupVersion {
		return nil, fmt.Errorf("read backup of version %d, this program knows %d: %w", head[4], backupVersion, atoll.ErrVersion)
	}
	n := binary.LittleEndian.Uint64(head[8:])
	if n > maxBackup {
		return bad("it claims to be too long", nil)
	}
	body, err := io.ReadAll(io.LimitReader(r, int64(n)+1))
	if err != nil {
		return nil, fmt.Errorf("read backup: %w: %w", err, atoll.ErrIO)
	}
	if uint64(len(body)) != n || sha256.Sum256(body) != [32]byte(head[16:]) {
		return bad("its checksum is wrong, or a part is missing", nil)
	}
	z, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return bad("it cannot be unpacked", err)
	}
	b := new(Backup)
	if err := json.NewDecoder(io.LimitReader(z, maxUnpacked)).Decode(b); err != nil {
		return bad("it makes no sense", err)
	}
	return b, b.check()
}

func (b *Backup) check() error {
	if b.Cluster.IsZero() {
		return fmt.Errorf("read backup: the cluster record is missing: %w", atoll.ErrCorrupt)
	}
	for _, k := range b.Keys {
		if _, err := open(KeyValue{Key: k.Key, Value: k.Value}); err != nil {
			return fmt.Errorf("read backup: %w", err)
		}
	}
	return nil
}

// Restored says that the metadata came from a backup and that nobody has compared
// them yet with what the nodes hold: until then no medium is opened, no copyset
// changed, nothing deleted.
type Restored struct {
	Taken time.Time `json:"taken"` // the backup
	Rev   int64     `json:"rev"`   // of the store that it was taken of
	At    time.Time `json:"at"`    // when it was loaded
	// Generation is the one that Rev belongs to.
	Generation int64 `json:"generation,omitempty"`
	// Reverted says that nobody has restored a backup: a disk was newer than the catalog (MarkReverted).
	Reverted bool `json:"reverted,omitempty"`
}

// What was given out since the backup was taken must not be given out again: numbers
// go on so much further.
const (
	skipNodes    = 10_000
	skipCopysets = 1_000_000
	skipEntries  = 1 << 32
	loadAtOnce   = 64
	loadBytes    = 512 << 10
)

// Load fills an empty store with a backup. The cluster's own record is written last,
// so that a load that was cut short is begun again. ErrExist if the store has a
// cluster.
func Load(ctx context.Context, kv KV, b *Backup) error {
	if err := b.check(); err != nil {
		return err
	}
	c := &client{kv: kv}
	if _, err := kv.Get(ctx, keyCluster); err == nil {
		return fmt.Errorf("load backup: the store holds a cluster: %w", atoll.ErrExist)
	} else if !errors.Is(err, atoll.ErrNotExist) {
		return fmt.Errorf("load backup: %w", err)
	}
	generation, err := b.generation()
	if err != nil {
		return err
	}
	last := []Op{
		{Key: keyRestored, Value: encode("", Restored{Taken: b.Taken, Rev: b.Rev, Generation: generation, At: now()})},
		{Key: keyAccessPause, Value: encode("", AccessPause{Taken: b.Taken})},
		// The clock orders two restores of the same backup.
		{Key: keyGeneration, Value: encode("", max(generation+1, now().UnixMilli()))},
	}
	var part []Op
	size := 0
	flush := func() error {
		if len(part) == 0 {
			return nil
		}
		_, _, err := c.commit(ctx, "", Txn{Then: part, Read: []string{keyRestored}}) // putting them twice is no harm
		part, size = nil, 0
		return err
	}
	for _, k := range b.Keys {
		op := Op{Key: root + k.Key, Value: k.Value}
		if op.Key == keyCluster {
			last = append(last, op)
			continue
		}
		if strings.HasPrefix(op.Key, secretPrefix) { // It may have been replaced since, and a new one is drawn when needed.
			continue
		}
		if op.Key == keyAuthorities { // the key of the next one may be lost
			var a Authorities
			if err := decode(KeyValue{Key: op.Key, Value: op.Value}, &a); err != nil {
				return err
			}
			a.Next, a.From = Authority{}, time.Time{}
			op.Value = encode("", a)
		}
		if skip := skips(op.Key); skip != 0 {
			var n uint64
			if err := decode(KeyValue{Key: op.Key, Value: op.Value}, &n); err != nil {
				return err
			}
			op.Value = encode("", n+skip)
		}
		if len(part) >= loadAtOnce || size+len(op.Value) > loadBytes {
			if err := flush(); err != nil {
				return fmt.Errorf("load backup: %w", err)
			}
		}
		part, size = append(part, op), size+len(op.Value)
	}
	if err := flush(); err != nil {
		return fmt.Errorf("load backup: %w", err)
	}
	if _, _, err := c.commit(ctx, "", Txn{Then: last, Read: []string{keyCluster}}); err != nil {
		return fmt.Errorf("load backup: %w", err)
	}
	return nil
}

func skips(key string) uint64 {
	switch key {
	case keyLastNode:
		return skipNodes
	case keyLastSet:
		return skipCopysets
	case keyLastEntry:
		return skipEntries
	}
	return 0
}
