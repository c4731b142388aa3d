package fs

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// readVersions compares the noncurrent versions with their inodes, and the keys' records with all versions.
func (c *checker) readVersions() error {
	var counted uint64
	err := c.each(keyObject, func(k, v []byte) error {
		r, err := decodeKeyRecord(v)
		if err != nil {
			c.wrong("key %q: %v", k[1:], err)
		}
		counted += r.count
		return nil
	})
	if err != nil {
		return err
	}
	if counted != c.versions {
		c.wrong("the keys say that they have %d versions, and %d inodes are versions", counted, c.versions)
	}
	return c.each(keyHistory, c.readVersion)
}

func (c *checker) readVersion(k, v []byte) error {
	key, sequence, ino, err := decodeHistory(k, v)
	in := c.inode(ino)
	if err != nil || in == nil {
		c.wrong("version %016x of %q has no inode", sequence, key)
		return nil
	}
	in.names--
	name := key1(keyInode, ino)
	inodeBytes, err := c.get(name.one())
	if err != nil {
		return err
	}
	keyBytes, err := c.get(recordKey(key))
	if err != nil {
		return err
	}
	r, _ := decodeRecord(inodeBytes)   // readInodes has decoded it.
	of, _ := decodeKeyRecord(keyBytes) // A missing record is reported next.
	if r.Sequence != sequence || r.parent != Root || sequence > of.last {
		c.wrong("version %016x of %q does not match inode %d, or its key's record", sequence, key, ino)
	}
	return nil
}

// get returns a copy of a value, or nil.
func (c *checker) get(k []byte) ([]byte, error) {
	v, closer, err := c.snap.Get(k)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, readError(err)
	}
	v = bytes.Clone(v)
	return v, readError(closer.Close())
}
