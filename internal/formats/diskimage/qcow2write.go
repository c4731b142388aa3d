package diskimage

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lima-vm/go-qcow2reader/image/qcow2"
)

// Atoll writes qcow2 version 3 with QEMU's default sizes.
const (
	clusterBits   = 16
	clusterSize   = 1 << clusterBits
	tableEntries  = clusterSize / 8 // A cluster of an L1, L2 or refcount table has this many entries.
	refcountOrder = 4               // Each refcount has 16 bits.
	blockCounts   = clusterSize / 2 // A refcount block holds this many counts.
	sectorSize    = 512             // QEMU ignores a partial sector at the end of a disk
)

// Disk is the contents of a volume. They do not change.
type Disk interface {
	Size() int64
	// ID identifies the contents permanently, or is "".
	ID() string
	ReadAt(ctx context.Context, p []byte, off int64) error
}

// QCOW2File is the qcow2 image of a disk, computed as it is read. It can therefore be written in
// order, to a pipe too. Its clusters are the header, the L1 table, the refcount table, the refcount
// blocks, the L2 tables and the data, each used exactly once. All methods may be called concurrently.
type QCOW2File struct {
	disk   Disk
	header header
	data   runs
	tables []int64 // tables holds the L1 index of each L2 table.

	// These fields hold the first cluster of each part. The L1 table starts at cluster 1.
	refcountTable, refcountBlocks, l2Tables, dataClusters, end int64
}

// NewQCOW2File lays out the image of a disk. listData calls its argument for the disk's ranges that
// are not holes, in ascending order. The image's disk is padded with zeros to whole sectors.
func NewQCOW2File(disk Disk, listData func(add func(off, n int64) error) error) (*QCOW2File, error) {
	f := &QCOW2File{disk: disk}
	if err := listData(func(off, n int64) error { return f.data.add(off/clusterSize, divideUp(off+n, clusterSize)) }); err != nil {
		return nil, err
	}
	for _, r := range f.data {
		for i := r.first / tableEntries; i <= (r.end-1)/tableEntries; i++ {
			if n := len(f.tables); n == 0 || f.tables[n-1] != i {
				f.tables = append(f.tables, i)
			}
		}
	}
	h := &f.header
	h.Magic, h.Version, h.HeaderLength = qcow2.MagicType([]byte(qcow2Magic)), 3, v3HeaderSize
	h.ClusterBits, h.RefcountOrder = clusterBits, refcountOrder
	h.Size = uint64(divideUp(disk.Size(), sectorSize) * sectorSize)
	h.L1Size, h.L1TableOffset = uint32(h.l1Entries()), clusterSize
	f.refcountTable = 1 + divideUp(h.l1Entries(), tableEntries)
	for blocks := int64(1); ; blocks++ { // the refcount blocks count themselves too
		f.refcountBlocks = f.refcountTable + divideUp(blocks, tableEntries)
		f.l2Tables = f.refcountBlocks + blocks
		f.dataClusters = f.l2Tables + int64(len(f.tables))
		f.end = f.dataClusters + f.data.count()
		if f.end <= blocks*blockCounts {
			break
		}
	}
	h.RefcountTableOffset, h.RefcountTableClusters = uint64(f.refcountTable*clusterSize), uint32(f.refcountBlocks-f.refcountTable)
	return f, nil
}

// Size returns the size of the file.
func (f *QCOW2File) Size() int64 { return f.end * clusterSize }

// ID identifies the file's bytes, or is "" if the disk has none. It covers the allocation, which may
// change while the disk's bytes stay the same.
func (f *QCOW2File) ID() string {
	id := f.disk.ID()
	if id == "" {
		return ""
	}
	sum := sha256.New()
	for _, r := range f.data {
		fmt.Fprintln(sum, r.first, r.end)
	}
	return fmt.Sprintf("%s qcow2 %x", id, sum.Sum(nil))
}

// Holes reports that the file has none.
func (f *QCOW2File) Holes(_ context.Context, _, n int64, fn func(n int64, hole bool) bool) error {
	fn(n, false)
	return nil
}

// ReadAt fills p from offset off; the range lies within the file.
func (f *QCOW2File) ReadAt(ctx context.Context, p []byte, off int64) error {
	for len(p) > 0 {
		var n int
		if cluster := off / clusterSize; cluster < f.dataClusters {
			n = copy(p, f.metadata(cluster)[off%clusterSize:])
		} else {
			var err error
			if n, err = f.readData(ctx, p, off-f.dataClusters*clusterSize); err != nil {
				return err
			}
		}
		p, off = p[n:], off+int64(n)
	}
	return nil
}

// readData reads from an offset within the data clusters, up to the end of a run.
func (f *QCOW2File) readData(ctx context.Context, p []byte, off int64) (int, error) {
	r := f.data.holding(off / clusterSize)
	from := off + (r.first-r.before)*clusterSize
	p = p[:min(int64(len(p)), r.end*clusterSize-from)]
	onDisk := min(int64(len(p)), max(0, f.disk.Size()-from))
	clear(p[onDisk:])
	if onDisk == 0 {
		return len(p), nil
	}
	return len(p), f.disk.ReadAt(ctx, p[:onDisk], from)
}

// metadata computes a cluster that precedes the data.
func (f *QCOW2File) metadata(cluster int64) []byte {
	b := make([]byte, clusterSize)
	point := func(entry, to int64, flags uint64) {
		binary.BigEndian.PutUint64(b[8*entry:], uint64(to*clusterSize)|flags)
	}
	switch {
	case cluster == 0:
		copy(b, f.header.encode())
	case cluster < f.refcountTable:
		first := (cluster - 1) * tableEntries
		for i, _ := slices.BinarySearch(f.tables, first); i < len(f.tables) && f.tables[i] < first+tableEntries; i++ {
			point(f.tables[i]-first, f.l2Tables+int64(i), flagCopied)
		}
	case cluster < f.refcountBlocks:
		first := f.refcountBlocks + (cluster-f.refcountTable)*tableEntries
		for i := range min(tableEntries, f.l2Tables-first) {
			point(i, first+i, 0)
		}
	case cluster < f.l2Tables:
		for i := range min(blockCounts, f.end-(cluster-f.refcountBlocks)*blockCounts) {
			binary.BigEndian.PutUint16(b[2*i:], 1)
		}
	default:
		first := f.tables[cluster-f.l2Tables] * tableEntries
		for _, r := range f.data.from(first) {
			if r.first >= first+tableEntries {
				break
			}
			for c := max(r.first, first); c < min(r.end, first+tableEntries); c++ {
				point(c-first, f.dataClusters+r.before+c-r.first, flagCopied)
			}
		}
	}
	return b
}
