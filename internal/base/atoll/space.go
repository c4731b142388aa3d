package atoll

// Reserves gives the bytes of a disk that each class of writes must leave free. Each class may use space that
// the previous class cannot.
type Reserves struct {
	Users    int64 // Operations that add data are refused once free space falls to this.
	Admitted int64 // Operations that were already admitted may write down to this.
	Indexes  int64 // An index with no other space may write down to this, so that deletions work.
	Reclaim  int64 // Checkpoints, discards, compaction and recovery may write down to this.
}

// smallestDisk is the size below which a disk has too few segments to keep some free.
const smallestDisk = 32 << 20

// The last two reserves do not grow with a large disk. Atoll's own writes do not get that far;
// when another program has filled the disk, what little is left must serve to free space.
const (
	maxIndexesReserve = 16 << 20
	maxReclaimReserve = 1 << 20
)

// ReservesFor returns the reserves of a disk of total bytes: shares of it, and on a
// small disk a few segments, which is what one compaction needs.
func ReservesFor(total int64) Reserves {
	r := Reserves{
		Users:    total / 100 * (100 - HighWaterPercent),
		Admitted: total / 100 * (100 - ReservePercent),
		Reclaim:  min(total/200, maxReclaimReserve),
	}
	if total >= smallestDisk {
		segment := SegmentFor(total).Bytes()
		r.Users = max(r.Users, min(6*segment, total/4))
		r.Admitted = max(r.Admitted, min(3*segment, total/8))
	}
	r.Indexes = min(r.Admitted/3, maxIndexesReserve)
	return r
}

// IsSegmentSize reports whether n is one of the usual sizes of segments.
func IsSegmentSize(n BlockNo) bool {
	for i := range SegmentSizes {
		if n == SegmentSize(i) {
			return true
		}
	}
	return false
}
