package medium

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
)

// From format level 7 on, a manifest writes a chunk of the segment table only if much of it has changed.
// Other changed entries go into deltas. Of a segment's entries in its chunk and in deltas, the one with the
// highest serial number counts. Chunks and deltas have the same format:
//
//	 0   4  magic "ATMC"   4  1  version (5)   5  3  0
//	 8   4  checksum      12  4  length
//	16   8  medium        24  8  serial number of the manifest that wrote it
//	32      up to 512 entries in ascending order, all fields unsigned LEB128:
//
//	ordinal, less that of the entry before
//	flags: state (bits 0-2), lane (3-4), removed (5), has a remap (6), a code (7),
//	       a salt (8); number of unverified replicas (from bit 9)
//	copyset, length, size as made, live blocks
//	with a remap: its ordinal, copyset, block, blocks and checksum; the number of
//	       segments that it leads to, or 0 if only the remap says; for each its
//	       ordinal, less that of the one before, and the number of blocks there
//	with a code: data shards, parity shards
//	with a salt: the salt
//	nodes with unverified replicas
//
// Version 6 (format level 8) is written only if an entry needs it. Each entry then ends with one more number: twice
// the stored blocks of a compressed segment, whose length counts the plain ones; 1 for a segment that was not worth
// compressing; or 0.
const (
	partVersion        = 5
	compressionVersion = 6

	laneShift       = 3
	flagRemoved     = 1 << 5
	flagRemap       = 1 << 6
	flagCode        = 1 << 7
	flagSalt        = 1 << 8
	unverifiedShift = 9

	// maxListedTargets bounds the size of an entry.
	maxListedTargets = 64
)

// tablePart is a decoded chunk or delta.
type tablePart struct {
	medium atoll.MediumID
	serial uint64 // It is 0 for a chunk of an earlier version.
	rows   []row
}

// row is a segment's entry.
type row struct {
	ordinal atoll.Ordinal
	entry
}

func appendNumbers(p []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		p = binary.AppendUvarint(p, n)
	}
	return p
}

func flagIf(set bool, flag uint64) uint64 {
	if set {
		return flag
	}
	return 0
}

// encode returns the record in whole blocks.
func (t *tablePart) encode() []byte {
	p := frame(magicChunk, partVersion, chunkFixed)
	if slices.ContainsFunc(t.rows, func(r row) bool { return r.hasCompression() }) {
		p[4] = compressionVersion
	}
	le.PutUint64(p[16:], uint64(t.medium))
	le.PutUint64(p[24:], t.serial)
	last := atoll.Ordinal(0)
	for i := range t.rows {
		p = appendNumbers(p, uint64(t.rows[i].ordinal-last))
		p = appendEntry(p, &t.rows[i].entry)
		if p[4] == compressionVersion {
			p = appendNumbers(p, uint64(t.rows[i].Stored)<<1|flagIf(t.rows[i].Incompressible, 1))
		}
		last = t.rows[i].ordinal
	}
	return finish(p)
}

// hasCompression reports whether an entry needs version 6.
func (e *entry) hasCompression() bool { return e.Stored != 0 || e.Incompressible }

func appendEntry(p []byte, e *entry) []byte {
	flags := uint64(e.State) | uint64(e.Lane)<<laneShift | uint64(len(e.Unverified))<<unverifiedShift
	flags |= flagIf(e.Removed, flagRemoved) | flagIf(!e.Remap.IsZero(), flagRemap)
	flags |= flagIf(e.Code.Data != 0, flagCode) | flagIf(e.Salt != 0, flagSalt)
	p = appendNumbers(p, flags, uint64(e.Copyset), uint64(e.Length), uint64(e.Size), uint64(uint32(e.Live)))
	if flags&flagRemap != 0 {
		r, targets := e.Remap, e.Targets
		if len(targets) > maxListedTargets {
			targets = nil
		}
		p = appendNumbers(p, uint64(r.Ordinal), uint64(r.Copyset), uint64(r.Block), uint64(r.Blocks), uint64(r.CRC), uint64(len(targets)))
		last := atoll.Ordinal(0)
		for _, to := range targets {
			p = appendNumbers(p, uint64(to.ordinal-last), uint64(to.blocks))
			last = to.ordinal
		}
	}
	if flags&flagCode != 0 {
		p = appendNumbers(p, uint64(e.Code.Data), uint64(e.Code.Parity))
	}
	if flags&flagSalt != 0 {
		p = appendNumbers(p, uint64(e.Salt))
	}
	for _, id := range e.Unverified {
		p = appendNumbers(p, uint64(id))
	}
	return p
}

// entryDecoder reads the fields of entries, and remembers whether one was malformed.
type entryDecoder struct {
	rest    []byte
	version byte
	bad     bool
}

func (d *entryDecoder) upTo(limit uint64) uint64 {
	value, n := binary.Uvarint(d.rest)
	if n <= 0 || value > limit {
		d.bad = true
		return 0
	}
	d.rest = d.rest[n:]
	return value
}

func (d *entryDecoder) uint32() uint32 { return uint32(d.upTo(math.MaxUint32)) }

func (d *entryDecoder) ordinalAfter(last atoll.Ordinal) atoll.Ordinal {
	step := d.upTo(math.MaxUint32 - uint64(last))
	d.bad = d.bad || step == 0
	return last + atoll.Ordinal(step)
}

func (d *entryDecoder) entry() entry {
	flags := d.upTo((atoll.MaxShards+1)<<unverifiedShift - 1)
	e := entry{
		State: state(flags & 7), Lane: catalog.Lane(flags >> laneShift & 3), Removed: flags&flagRemoved != 0,
		Copyset: atoll.CopysetID(d.uint32()), Length: atoll.BlockNo(d.uint32()), Size: atoll.BlockNo(d.uint32()), Live: int32(d.uint32()),
	}
	if flags&flagRemap != 0 {
		e.Remap = Ref{d.ordinalAfter(0), atoll.CopysetID(d.uint32()), atoll.BlockNo(d.uint32()), atoll.BlockNo(d.uint32()), d.uint32()}
		last := atoll.Ordinal(0)
		for range d.upTo(maxListedTargets) {
			last = d.ordinalAfter(last)
			e.Targets = append(e.Targets, target{last, int32(d.upTo(math.MaxInt32))})
		}
	}
	if flags&flagCode != 0 {
		e.Code = catalog.Code{Data: int(d.upTo(math.MaxUint8)), Parity: int(d.upTo(math.MaxUint8))}
	}
	if flags&flagSalt != 0 {
		e.Salt = crypt.Salt(d.upTo(math.MaxUint64))
	}
	for range flags >> unverifiedShift {
		e.Unverified = append(e.Unverified, atoll.NodeID(d.uint32()))
	}
	if d.version >= compressionVersion {
		n := d.upTo(2 * atoll.MaxSegmentBlocks)
		e.Stored, e.Incompressible = atoll.BlockNo(n>>1), n&1 != 0
	}
	knownState := e.State != stateNone && e.State <= stateVirtual
	d.bad = d.bad || !knownState || e.Lane > catalog.Shards || !e.codeFits()
	return e
}

// parseTablePart decodes a delta, or a chunk of any version.
func parseTablePart(p []byte) (*tablePart, error) {
	p, err := unframe("part of a segment table", p, magicChunk, compressionVersion, chunkFixed)
	if err != nil {
		return nil, err
	}
	if p[4] < partVersion {
		return parseDense(p)
	}
	const shortestEntry = 6
	t := &tablePart{medium: atoll.MediumID(le.Uint64(p[16:])), serial: le.Uint64(p[24:])}
	t.rows = make([]row, 0, min(len(p)/shortestEntry, chunkEntries))
	d, last := entryDecoder{rest: p[chunkFixed:], version: p[4]}, atoll.Ordinal(0)
	for len(d.rest) > 0 {
		last = d.ordinalAfter(last)
		e := d.entry()
		if d.bad || len(t.rows) == chunkEntries {
			return nil, fmt.Errorf("parse part of a segment table: entry %d makes no sense: %w", len(t.rows), atoll.ErrCorrupt)
		}
		t.rows = append(t.rows, row{last, e})
	}
	return t, nil
}

func parseDense(p []byte) (*tablePart, error) {
	id, first, entries, err := parseChunk(p)
	if err != nil {
		return nil, err
	}
	t := &tablePart{medium: id}
	for i, e := range entries {
		if e.State != stateNone {
			t.rows = append(t.rows, row{first + atoll.Ordinal(i), e})
		}
	}
	return t, nil
}
