package diskimage

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/bits"

	"github.com/lima-vm/go-qcow2reader/image/qcow2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// go-qcow2reader trusts an image: it allocates what the header says, follows any offset, and opens a backing file.
// This file checks the header and the tables before the library sees them. The format is specified in QEMU's
// docs/interop/qcow2.txt.
const (
	qcow2Magic = qcow2.Magic

	minClusterBits = 9
	maxClusterBits = 21
	maxL1Entries   = 4 << 20 // QEMU has the same limit.
	v3HeaderSize   = 104

	offsetMask    = 0x00fffffffffffe00 // The mask applies to L1 entries and uncompressed L2 entries.
	flagCopied    = 1 << 63            // the cluster's reference count is 1
	flagCompress  = 1 << 62
	flagZero      = 1
	subclusters   = 32 // Extended L2 entries split a cluster into this many parts.
	featureDirty  = 1 << qcow2.IncompatibleFeaturesDirtyBit
	featureBroken = 1 << qcow2.IncompatibleFeaturesCorruptBit
	featureData   = 1 << qcow2.IncompatibleFeaturesExternalDataFileBit
	featureZstd   = 1 << qcow2.IncompatibleFeaturesCompressionTypeBit
	featureExtL2  = 1 << qcow2.IncompatibleFeaturesExtendedL2EntriesBit
)

// header is the fixed part of a qcow2 header. What an image's version lacks is zero.
type header struct {
	qcow2.HeaderFieldsV2
	qcow2.HeaderFieldsV3
	qcow2.HeaderFieldsAdditional
}

func damagedQCOW2(format string, args ...any) error { return damaged("qcow2", format, args...) }

// parseHeader reads and checks the header at the start of head.
func parseHeader(head window) (*header, error) {
	if head.has(4, "\x00\x00\x00\x01") {
		return nil, convertible("a qcow image of version 1", "qcow")
	}
	h := &header{}
	if _, err := binary.Decode(head, binary.BigEndian, h); err != nil {
		return nil, damagedQCOW2("the file ends within its header")
	}
	switch {
	case h.Version == 2:
		*h = header{HeaderFieldsV2: h.HeaderFieldsV2}
	case h.Version != 3:
		return nil, damagedQCOW2("unknown version %d", h.Version)
	case h.HeaderLength < v3HeaderSize:
		return nil, damagedQCOW2("a header of %d bytes", h.HeaderLength)
	case h.HeaderLength == v3HeaderSize:
		h.HeaderFieldsAdditional = qcow2.HeaderFieldsAdditional{}
	}
	if foreign := h.foreign(head); foreign != nil {
		return nil, foreign
	}
	return h, h.check()
}

// foreign refuses the images that need another file, a key or an unknown feature.
func (h *header) foreign(head window) *ForeignError {
	const known = featureDirty | featureBroken | featureZstd | featureExtL2
	switch {
	case h.BackingFileOffset != 0 && h.BackingFileSize != 0:
		name := ""
		if off, n := h.BackingFileOffset, uint64(h.BackingFileSize); off < uint64(len(head)) && off+n <= uint64(len(head)) {
			name = fmt.Sprintf(" %q", []byte(head[off:off+n]))
		}
		return convertible("a qcow2 image that needs its backing file"+name+", and Atoll opens no file that an image names", "qcow2")
	case h.IncompatibleFeatures&featureData != 0:
		return convertible("a qcow2 image with an external data file, and Atoll opens no file that an image names", "qcow2")
	case h.CryptMethod != qcow2.CryptMethodNone:
		return &ForeignError{What: "an encrypted qcow2 image", Command: "qemu-img convert --object secret,id=key,file=PASSPHRASE_FILE " +
			"--image-opts driver=qcow2,encrypt.key-secret=key,file.filename={option} -O raw {raw}"}
	case h.IncompatibleFeatures&^known != 0, h.CompressionType > qcow2.CompressionTypeZstd:
		return convertible("a qcow2 image with a feature that Atoll does not know", "qcow2")
	}
	return nil
}

// check bounds the header's numbers. The dirty bit is harmless: it concerns only reference counts.
func (h *header) check() error {
	bitsInRange := h.ClusterBits >= minClusterBits && h.ClusterBits <= maxClusterBits
	switch {
	case h.IncompatibleFeatures&featureBroken != 0:
		return damagedQCOW2("QEMU has marked the image as corrupt; see qemu-img check")
	case !bitsInRange || h.extended() && h.clusterSize() < subclusters*512:
		return damagedQCOW2("clusters of 2^%d bytes", h.ClusterBits)
	case (h.IncompatibleFeatures&featureZstd != 0) != (h.CompressionType != qcow2.CompressionTypeZlib):
		return damagedQCOW2("the header contradicts itself about compression")
	case h.Size == 0:
		return fmt.Errorf("the disk in it is empty: %w", atoll.ErrInvalid)
	case h.Size > atoll.MaxVolumeSize:
		return fmt.Errorf("a disk of %d bytes, and a volume has at most %d TiB: %w", h.Size, atoll.MaxVolumeSize>>40, atoll.ErrTooLarge)
	case int64(h.L1Size) < h.l1Entries() || h.L1Size > maxL1Entries:
		return damagedQCOW2("an L1 table of %d entries for a disk of %d bytes", h.L1Size, h.Size)
	}
	return nil
}

func (h *header) clusterSize() int64 { return 1 << h.ClusterBits }

func (h *header) extended() bool { return h.IncompatibleFeatures&featureExtL2 != 0 }

// entrySize returns the size of an L2 entry.
func (h *header) entrySize() int64 {
	if h.extended() {
		return 16
	}
	return 8
}

func (h *header) l2Entries() int64 { return h.clusterSize() / h.entrySize() }

func (h *header) clusters() int64 { return divideUp(int64(h.Size), h.clusterSize()) }

// l1Entries returns how many L1 entries cover the disk.
func (h *header) l1Entries() int64 { return divideUp(h.clusters(), h.l2Entries()) }

// encode returns the bytes of the header.
func (h *header) encode() []byte {
	var b bytes.Buffer
	_ = binary.Write(&b, binary.BigEndian, h) // Writing fixed-size fields to memory cannot fail.
	return b.Bytes()
}

// tableCheck checks that an image's tables are well-formed and point into its file.
type tableCheck struct {
	*header
	file     io.ReaderAt
	fileSize int64
	data     runs // data collects the clusters that hold data.
}

func (c *tableCheck) run(ctx context.Context) error {
	if err := c.inFile("the L1 table", c.L1TableOffset, 8*int64(c.L1Size)); err != nil {
		return err
	}
	l1, l2 := make([]byte, 8*c.l1Entries()), make([]byte, c.clusterSize())
	if err := readFull(c.file, l1, int64(c.L1TableOffset)); err != nil {
		return err
	}
	seen := map[uint64]bool{c.L1TableOffset: true} // Rejecting repeated tables bounds the work by the file's size.
	for i := range c.l1Entries() {
		entry := binary.BigEndian.Uint64(l1[8*i:]) &^ flagCopied
		switch {
		case entry == 0:
			continue
		case entry&^offsetMask != 0 || seen[entry]:
			return damagedQCOW2("L1 entry %d is %#x", i, entry)
		case ctx.Err() != nil:
			return ctx.Err()
		}
		seen[entry] = true
		if err := c.inFile("an L2 table", entry, c.clusterSize()); err != nil {
			return err
		}
		if err := readFull(c.file, l2, int64(entry)); err != nil {
			return err
		}
		if err := c.table(l2, i*c.l2Entries()); err != nil {
			return err
		}
	}
	return nil
}

// table checks the L2 table whose first entry is for the cluster first.
func (c *tableCheck) table(l2 []byte, first int64) error {
	for cluster := first; cluster < min(first+c.l2Entries(), c.clusters()); cluster++ {
		hasData, err := c.entry(l2[(cluster-first)*c.entrySize():], cluster)
		if err == nil && hasData {
			err = c.data.add(cluster, cluster+1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// entry checks the L2 entry at the start of b, and reports whether its cluster holds data.
func (c *tableCheck) entry(b []byte, cluster int64) (bool, error) {
	entry, start := binary.BigEndian.Uint64(b)&^flagCopied, cluster*c.clusterSize()
	if entry&flagCompress != 0 { // Decompression detects a truncated cluster.
		offset := entry & (1<<(62-(c.ClusterBits-8)) - 1)
		return true, c.inBounds("a compressed cluster", offset, 1)
	}
	offset, flags := entry&offsetMask, entry&^offsetMask
	stored := c.clusterSize() // This many bytes of the cluster are read from the file.
	valid := flags == 0
	switch {
	case c.extended():
		zero, allocated := binary.BigEndian.Uint32(b[8:]), binary.BigEndian.Uint32(b[12:])
		located := offset != 0 || allocated == 0
		valid = valid && zero&allocated == 0 && located
		stored = int64(bits.Len32(allocated)) * c.clusterSize() / subclusters
	case flags == flagZero && c.Version >= 3:
		return false, nil
	}
	switch {
	case !valid:
		return false, damagedQCOW2("the L2 entry for offset %d is %#x", start, b[:c.entrySize()])
	case offset == 0 || stored == 0:
		return false, nil
	}
	return true, c.inFile("a cluster", offset, min(stored, int64(c.Size)-start))
}

// inFile checks that n bytes start at a cluster of the file and end within it.
func (c *tableCheck) inFile(what string, offset uint64, n int64) error {
	if offset%uint64(c.clusterSize()) != 0 {
		return damagedQCOW2("%s is at offset %d, where no cluster starts", what, offset)
	}
	return c.inBounds(what, offset, n)
}

func (c *tableCheck) inBounds(what string, offset uint64, n int64) error {
	switch {
	case offset < uint64(c.clusterSize()):
		return damagedQCOW2("%s is within the header", what)
	case offset > uint64(c.fileSize) || n > c.fileSize-int64(offset):
		return damagedQCOW2("the file has %d bytes, too few for %s at offset %d", c.fileSize, what, offset)
	}
	return nil
}
