package history

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// This is the format of the file "history" in a server's data directory, and of the samples that servers
// exchange. Fixed-size numbers are little-endian:
//
//	 0  4  magic "ATHS"
//	 4  1  version (1)
//	 5  3  0
//	 8  4  CRC32C of all that follows this field
//	12  4  number of samples, at most 8640
//	16     samples, oldest first
//
// A sample is 16 signed varints, as Go's encoding/binary writes them. Each is the difference
// from the same number in the sample before, or from 0 in the first. No number is negative,
// and the times rise:
//
//	 1      its beginning, in ms since 1970
//	 2, 3   bytes read and written in it
//	 4, 5   reads of volumes: their number, and the ns that they took together
//	 6, 7   the same of writes
//	 8, 9   of flushes
//	10, 11  of operations on files
//	12, 13  of Redis commands
//	14-16   raw bytes at its end: total, used, reclaimable
const (
	magic         = "ATHS"
	formatVersion = 1
	headerBytes   = 16
	sampleNumbers = 16
	maxFileBytes  = headerBytes + maxSamples*sampleNumbers*binary.MaxVarintLen64
)

// numbers returns the numbers of a sample in the order of the format.
func (s *Sample) numbers() []*int64 {
	counters := s.Activity.Counters()
	return append(append([]*int64{&s.Time}, counters[:]...), &s.Total, &s.Used, &s.Reclaimable)
}

func checksum(p []byte) uint32 { return crc32.Checksum(p, crc32.MakeTable(crc32.Castagnoli)) }

// Encode returns samples, which are in the order of time, in the file's format.
func Encode(samples []Sample) []byte {
	p := make([]byte, headerBytes, headerBytes+2*sampleNumbers*len(samples))
	copy(p, magic)
	p[4] = formatVersion
	binary.LittleEndian.PutUint32(p[12:], uint32(len(samples)))
	var before [sampleNumbers]int64
	for i := range samples {
		for j, n := range samples[i].numbers() {
			p = binary.AppendVarint(p, *n-before[j])
			before[j] = *n
		}
	}
	binary.LittleEndian.PutUint32(p[8:], checksum(p[12:]))
	return p
}

// Decode is the inverse of Encode. It returns ErrVersion for a newer format, else ErrCorrupt.
func Decode(p []byte) ([]Sample, error) {
	corrupt := func(what string) error { return fmt.Errorf("decode history: %s: %w", what, atoll.ErrCorrupt) }
	switch {
	case len(p) < headerBytes || string(p[:4]) != magic:
		return nil, corrupt("no header")
	case p[4] != formatVersion:
		return nil, fmt.Errorf("decode history of version %d: %w", p[4], atoll.ErrVersion)
	case p[5]|p[6]|p[7] != 0 || binary.LittleEndian.Uint32(p[8:]) != checksum(p[12:]):
		return nil, corrupt("wrong checksum")
	}
	count := binary.LittleEndian.Uint32(p[12:])
	p = p[headerBytes:]
	if count > maxSamples || int(count)*sampleNumbers > len(p) {
		return nil, corrupt("too many samples")
	}
	samples := make([]Sample, count)
	var before [sampleNumbers]int64
	for i := range samples {
		for j, n := range samples[i].numbers() {
			difference, size := binary.Varint(p)
			*n = before[j] + difference
			outOfOrder := j == 0 && difference <= 0
			if size <= 0 || *n < 0 || outOfOrder {
				return nil, corrupt(fmt.Sprintf("number %d of sample %d", j+1, i))
			}
			p, before[j] = p[size:], *n
		}
	}
	if len(p) > 0 {
		return nil, corrupt("bytes after the last sample")
	}
	return samples, nil
}
