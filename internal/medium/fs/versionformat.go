package fs

import (
	"encoding/binary"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// This file encodes what format 4 adds. format.go specifies it.

// Version is what makes an inode a version of a key.
type Version struct {
	// Sequence orders the versions of a key and identifies one. It is 0 for a file that S3 has not versioned.
	Sequence uint64
	Marker   bool // The version is a delete marker.
	Lock     ObjectLock
}

// versionFields are what version 3 adds to an inode.
type versionFields struct {
	Version
	fixed bool // The directory may have versions below it, so its path must stay.
}

const versionFieldsSize = 8 + 1 + 1 + 8 + 8

func (v versionFields) append(b []byte) []byte {
	le := binary.LittleEndian
	b = append(le.AppendUint64(b, v.Sequence), bitIf(v.Marker, 1)|bitIf(v.Lock.Hold, 2)|bitIf(v.fixed, 4), byte(v.Lock.Mode))
	return le.AppendUint64(le.AppendUint64(b, uint64(v.Lock.Until)), uint64(v.Lock.since))
}

func decodeVersionFields(b []byte) (v versionFields, rest []byte, err error) {
	if le := binary.LittleEndian; len(b) >= versionFieldsSize && b[8] < 8 && RetentionMode(b[9]) <= Compliance {
		lock := ObjectLock{Mode: RetentionMode(b[9]), Until: int64(le.Uint64(b[10:])), Hold: b[8]&2 != 0, since: int64(le.Uint64(b[18:]))}
		v, rest = versionFields{Version{le.Uint64(b), b[8]&1 != 0, lock}, b[8]&4 != 0}, b[versionFieldsSize:]
	}
	if v == (versionFields{}) {
		return v, nil, fmt.Errorf("a version's fields in an inode: %w", atoll.ErrCorrupt)
	}
	return v, rest, nil
}

// keyRecord exists while a key has a version with a sequence number.
type keyRecord struct {
	last  uint64 // No version of the key has a higher sequence number.
	null  uint64 // This is the sequence number of the null version, or 0.
	count uint64
}

func (r keyRecord) encode() []byte {
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(nil, r.last), r.null), r.count)
}

func decodeKeyRecord(b []byte) (keyRecord, error) {
	le := binary.LittleEndian
	if len(b) != 3*8 || le.Uint64(b[16:]) == 0 {
		return keyRecord{}, fmt.Errorf("the record of an object's key: %w", atoll.ErrCorrupt)
	}
	return keyRecord{le.Uint64(b), le.Uint64(b[8:]), le.Uint64(b[16:])}, nil
}

func recordKey(key string) []byte { return append([]byte{keyObject}, key...) }

// historyKey sorts by the object's key, and then the newest version first.
func historyKey(key string, sequence uint64) []byte {
	return binary.BigEndian.AppendUint64(append(append([]byte{keyHistory}, key...), 0), ^sequence)
}

func decodeHistory(k, v []byte) (key string, sequence, ino uint64, err error) {
	end := len(k) - 9
	if end < 2 || k[end] != 0 {
		return "", 0, 0, fmt.Errorf("the name of an object's version: %w", atoll.ErrCorrupt)
	}
	n, err := decodeCount(v)
	return string(k[1:end]), ^beUint64(k[end+1:]), uint64(n), err
}
