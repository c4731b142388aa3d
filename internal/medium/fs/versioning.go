package fs

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
)

// A bucket with versioning is a file system of format 4. The current version of a key is at the key's path. The other
// versions and the delete markers are files without a path, which count for the root directory. No call but those
// of keychange.go changes an inode that is a version (F20).

// VersioningState says what a change of a key does with the version that it replaces.
type VersioningState uint8

// A bucket never returns to Unversioned.
const (
	Unversioned VersioningState = iota
	VersioningEnabled
	VersioningSuspended // A new version replaces the key's null version.
)

// Versioning is a bucket's configuration of versions and Object Lock.
type Versioning struct {
	State VersioningState
	// ObjectLock is permanent, and keeps State at VersioningEnabled. Medium is the one for which it was configured,
	// so in a clone it is another.
	ObjectLock bool
	Medium     atoll.MediumID
	// Mode, unless 0, is the default retention of new versions, for Days or Years.
	Mode        RetentionMode
	Days, Years uint16
}

// history is what an open bucket knows of its versions.
type history struct {
	config atomic.Pointer[Versioning] // It is nil without versioning, and so is start.
	start  atomic.Pointer[versioningStart]
	mu     sync.RWMutex // Every change of config, of a key's record and of a version holds it.
}

// ErrVersioningState refuses a configuration that would end versioning or Object Lock, or have Object Lock without new versions.
var ErrVersioningState = fmt.Errorf("a bucket has Object Lock only while versioning is enabled, and keeps it permanently: %w", atoll.ErrInvalid)

// Versioning returns the bucket's configuration. It reads only memory.
func (c *Client) Versioning() Versioning {
	if v := c.f.history.config.Load(); v != nil {
		return *v
	}
	return Versioning{}
}

// HasObjectLockOf reports whether Object Lock was configured for a medium, and not for one that it is a copy of.
func (f *FS) HasObjectLockOf(id atoll.MediumID) bool {
	v := f.history.config.Load()
	return v != nil && v.ObjectLock && v.Medium == id
}

// SetVersioning durably changes the configuration. Releases that know no object versions cannot open the file system afterwards.
func (c *Client) SetVersioning(edit func(*Versioning)) error {
	f := c.f
	if err := f.BecomeBucket(); err != nil {
		return err
	}
	if c.Versioning().State != VersioningEnabled {
		resume, err := f.drainWrites()
		defer resume()
		if err != nil {
			return err
		}
	}
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	f.history.mu.Lock()
	defer f.history.mu.Unlock()
	v := c.Versioning()
	locked, enabled := v.ObjectLock, v.State == VersioningEnabled
	edit(&v)
	if locked && !v.ObjectLock || !v.valid() {
		return ErrVersioningState
	}
	start := cmp.Or(f.history.start.Load(), &versioningStart{})
	if v.State == VersioningEnabled && !enabled {
		start = &versioningStart{below: f.next.Load()}
	}
	f.history.start.Store(start) // This comes first, so that keepLateStart does not undo the record.
	b := f.index.batch()
	b.set([]byte{keyStart}, start.encode())
	b.set([]byte{keySuper}, append([]byte(magic), format4))
	b.set([]byte{keyVersioning}, v.encode())
	if err := b.commit(); err != nil {
		return err
	}
	if err := f.index.sync(); err != nil {
		return err
	}
	f.history.config.Store(&v)
	return nil
}

func (f *FS) loadVersioning() error {
	err := f.index.view([]byte{keyVersioning}, func(b []byte) error {
		v, err := decodeVersioning(b)
		f.history.config.Store(&v)
		return err
	})
	if err == ErrNotExist {
		return fmt.Errorf("the index has no configuration of versioning: %w", atoll.ErrCorrupt)
	}
	return err
}

func (v Versioning) valid() bool {
	if v.ObjectLock {
		return v.State == VersioningEnabled && v.Mode <= Compliance
	}
	return (v.State == VersioningEnabled || v.State == VersioningSuspended) && v.Mode == 0
}

const versioningSize = 3 + 2*2 + 8

func (v Versioning) encode() []byte {
	le := binary.LittleEndian
	b := le.AppendUint16(le.AppendUint16([]byte{byte(v.State), bitIf(v.ObjectLock, 1), byte(v.Mode)}, v.Days), v.Years)
	return le.AppendUint64(b, uint64(v.Medium))
}

func decodeVersioning(b []byte) (v Versioning, err error) {
	if le := binary.LittleEndian; len(b) == versioningSize && b[1] <= 1 {
		v = Versioning{VersioningState(b[0]), b[1] == 1, atoll.MediumID(le.Uint64(b[7:])), RetentionMode(b[2]), le.Uint16(b[3:]), le.Uint16(b[5:])}
	}
	if !v.valid() {
		return v, fmt.Errorf("a bucket's configuration of versioning: %w", atoll.ErrCorrupt)
	}
	return v, nil
}

func bitIf(set bool, value byte) byte {
	if set {
		return value
	}
	return 0
}

// RetentionMode says who can end a retention early.
type RetentionMode uint8

// A version without retention has the mode 0.
const (
	Governance RetentionMode = iota + 1 // A caller that asks to bypass it can.
	Compliance                          // Nobody can.
)

// String returns the mode's name in lower case, or "" for none.
func (m RetentionMode) String() string {
	return map[RetentionMode]string{Governance: "governance", Compliance: "compliance"}[m]
}

// DefaultRetention returns how long the default retention of a version lasts that is stored now.
func (v Versioning) DefaultRetention(now time.Time) time.Duration {
	return now.UTC().AddDate(int(v.Years), 0, int(v.Days)).Sub(now)
}

// WithDefault gives the lock of a new version the default retention, unless it has one of its own. longest, unless 0, shortens the default.
func (v Versioning) WithDefault(l ObjectLock, now time.Time, longest time.Duration) ObjectLock {
	if l.Mode != 0 || v.Mode == 0 {
		return l
	}
	length := v.DefaultRetention(now)
	if longest > 0 {
		length = min(length, longest)
	}
	l.Mode, l.Until = v.Mode, now.Add(length).Truncate(time.Second).Add(time.Second).UnixNano()
	return l
}

// ObjectLock keeps a version from being deleted. Times are nanoseconds since 1970.
type ObjectLock struct {
	Mode  RetentionMode
	Until int64
	Hold  bool // The version has a legal hold.

	since int64 // Jumps of the clock after this time postpone the retention's end.
}

// end returns the date of the retention, postponed by the time that the cluster did not see pass.
func (l ObjectLock) end(now clock.Reading) time.Time {
	return now.Postponed(time.Unix(0, l.since), time.Unix(0, l.Until)).UTC()
}

// permit returns nil if a lock's retention has ended or is bypassed, and reports which.
func (f *FS) permit(l ObjectLock, bypass bool) (bypassed bool, err error) {
	now := f.opts.Clock.Read()
	switch {
	case l.Mode == 0 || now.Reached(l.end(now)):
		return false, nil
	case l.Mode == Governance && bypass:
		return true, nil
	}
	return false, fmt.Errorf("the version is locked in %s mode until %s: %w", l.Mode, l.end(now).Format(time.RFC3339), atoll.ErrDenied)
}

// permitDeletion is permit that also respects a legal hold.
func (f *FS) permitDeletion(l ObjectLock, bypass bool) (bypassed bool, err error) {
	if l.Hold {
		return false, fmt.Errorf("the version has a legal hold: %w", atoll.ErrDenied)
	}
	return f.permit(l, bypass)
}

// permitChange returns the lock to store in place of old. Without a bypass, a running retention can only be extended.
func (f *FS) permitChange(old, l ObjectLock, bypass bool) (_ ObjectLock, bypassed bool, err error) {
	bypassed, err = f.permit(old, bypass)
	running := bypassed || err != nil
	if l.Mode == old.Mode && l.Until >= old.Until && (running || l.Until == old.Until) {
		l.since = old.since
		if now := f.opts.Clock.Read(); l.Until > old.Until && !time.Unix(0, l.Until).Before(old.end(now)) {
			l.since = now.Now.UnixNano() // The new date covers the earlier jumps.
		}
		return l, false, nil
	}
	l.since = f.opts.Clock.Now().UnixNano()
	return l, bypassed, err
}

// protectVersions refuses a rename that would take a version from its key. An empty directory has none below it.
func (m *move) protectVersions() error {
	for _, in := range [...]*inode{m.in, m.victim} {
		if in == nil {
			continue
		}
		if in.rec.entries > 0 && in.rec.Sequence == 0 && (in == m.in || m.exchange) {
			if old, err := m.f.predatesVersioning(in); err != nil || old || in.rec.fixed {
				return cmp.Or(err, ErrCrossDevice)
			}
		}
		if err := m.f.forbidKept(in); err != nil {
			return err
		}
	}
	return nil
}
